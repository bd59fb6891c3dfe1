/** The options of `gramme init`. Its code is loaded only when it runs, because the library for certificates is large. */
import { type Command, Option } from 'commander';
import type { InitOptions } from './init.ts';

export function addInitCommand(program: Command): void {
  program
    .command('init')
    .description('write the configuration, certificates and logins of a new cluster; it contacts no machine')
    .argument('[hosts...]', 'the name or IP address of each machine, as the other machines and your programs know it')
    .option('--out <directory>', 'where the files go', 'gramme-cluster')
    .addOption(
      new Option('--profile <name>', 'whether a write is on disk before its reply; durable unless set').choices([
        'durable',
        'cache',
      ]),
    )
    .option(
      '--group <name=prefixes>',
      'declare a key group, with commas between its prefixes; repeat it for more groups',
      (text, earlier: string[] = []) => [...earlier, text],
    )
    .option(
      '--colocate <prefixes>',
      'give the keys of these prefixes one slot, with commas between the prefixes',
      (text, earlier: string[] = []) => [...earlier, ...text.split(',')],
    )
    .option('--cache <size>', 'evict the least recently used keys above this size, such as 2gb')
    .option(
      '--alias <host>',
      'put a further name or address into every certificate, such as that of a load balancer; repeat it for more',
      (text, earlier: string[] = []) => [...earlier, text],
    )
    .option('--local', 'write files for a rehearsal on this machine; the hosts are 127.0.0.11, 127.0.0.12 and so on')
    .addOption(
      new Option('--add', 'write folders for further nodes of the cluster in --out').conflicts([
        'profile',
        'group',
        'colocate',
        'cache',
        'renew',
      ]),
    )
    .addOption(
      new Option('--renew', 'issue new certificates for the nodes in --out, or only for the given hosts').conflicts([
        'profile',
        'group',
        'colocate',
        'cache',
      ]),
    )
    .action(async (hosts: string[], options: InitOptions) => {
      const { init } = await import('./init.ts');
      await init(hosts, options);
    });
}
