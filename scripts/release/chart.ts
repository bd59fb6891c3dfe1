/** Renders the Helm chart, from which conf/kubernetes.yaml is made. It needs `helm` on the PATH. */
import { execFileSync } from 'node:child_process';
import { ROOT } from '../../compat-tests/harness/project.ts';

export const CHART = 'conf/helm';

const HEADER = `# A cluster of three on Kubernetes. docs/DEPLOYING.md says how to scale, upgrade and back it up.
# \`npm run manifest\` generates this file from the Helm chart in conf/helm, with the chart's default values.
#
# Name your image below, make the secret, and apply. No password is in this file: the pods wait until the secret exists.
#   kubectl create secret generic gramme --from-literal=password=$(openssl rand -hex 24) --from-literal=cluster-secret=$(openssl rand -hex 24)
#   kubectl apply -f conf/kubernetes.yaml

`;

/** Returns the manifest of a release with this name. Throws with Helm's message if it refuses the values. */
export function renderChart(release: string, values: object = {}): string {
  const options = { cwd: ROOT, input: JSON.stringify(values), encoding: 'utf8', stdio: 'pipe' } as const;
  const documents = execFileSync('helm', ['template', release, CHART, '--values', '-'], options).split(/^---\n/m);
  const texts = documents.map((document) => document.replace(/^# Source: .*/, '').trim());
  return `${texts.filter((text) => text !== '').join('\n---\n')}\n`;
}

/** Returns the text of conf/kubernetes.yaml. */
export const plainManifest = (): string => HEADER + renderChart('gramme');
