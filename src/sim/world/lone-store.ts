/** Opens a store without a server or a cluster around it, for tests of the store itself. */
import { ALONE, type RemovalRules } from '../../store/keyspace/removal-rules.ts';
import { Store, type StoreOptions } from '../../store/store.ts';

/** The removal rules of a member that coordinates every key and has received all other members' writes. */
const COORDINATES_ALL: RemovalRules = { ...ALONE };

export async function startStore(options: StoreOptions): Promise<Store> {
  const store = await Store.open(options);
  store.time.followWall();
  await store.timestamping.begin();
  store.start(options.sole === false ? COORDINATES_ALL : ALONE);
  return store;
}
