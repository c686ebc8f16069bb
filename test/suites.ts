/** Which test files belong to which project and suite. docs/developing.md describes the suites. */

/** Files that create network namespaces, mounts or real datastores. Each runs in its own process. */
export const MACHINE: readonly string[] = [
  'test/lab/**/*.test.ts',
  'test/host/api/api.test.ts',
  'test/features/dashboard/browser.test.ts',
  'test/host/distribution/{copy-aside,etcd/client,etcd/cluster-id,etcd/etcd.slow}.test.ts',
  'test/host/net/mesh/{beacon,keys,mesh,mesh.slow,relayed.slow}.test.ts',
  'test/host/net/p2p/{discovery/{mdns,mdns-reach.slow},patience.slow}.test.ts',
  'test/host/net/shared-address/shared-address.test.ts',
  // This file measures round-trip times.
  'test/host/net/p2p/relay/nearest-relay.slow.test.ts',
  // This file mocks node:fs, so it cannot share a process.
  'test/host/state/store-crash.test.ts',
]

/**
 * The files of MACHINE that `npm test` runs; the others are in the extended suite. An ordinary user loads these files
 * too, so their tests carry the tags of requirements.ts.
 */
export const QUICK_MACHINE: readonly string[] = ['test/lab/{figure,narrator,survival}.test.ts']

/** Unit test files that take too long for `npm test`. */
export const EXTENDED_UNIT: readonly string[] = [
  'test/cli/{allowed-keys,command,context,mentions,plain,sites,upgrade-file}.test.ts',
  'test/config/{properties,saved}.test.ts',
  'test/core/{k3s-orders,level,os-halted,os-hours,protocol}.test.ts',
  'test/core/{consensus/heartbeat-timing,datastore/etcd-heartbeat,guarded-commands/guarded-command}.test.ts',
  'test/core/{locks/isolated,membership/silence,rollouts/{apps-wait,decline,serving-order}}.test.ts',
  'test/core/plan/{os,rollback-restore,settings-rollout}.test.ts',
  'test/features/access/{forward,kubernetes}.test.ts',
  'test/features/rollout-resource/controller.test.ts',
  'test/features/{alerts/cli,bundles/cli,dashboard/{cli,abort},longhorn/longhorn}.test.ts',
  'test/features/backups/{aws-lookups,backups,s3-destination}.test.ts',
  'test/host/distribution/manifests/manifest-reconciler.test.ts',
  'test/host/distribution/kubernetes/{interrupted-start,program/k3s-supply}.test.ts',
  'test/host/downloads/{blocks,content,store}.test.ts',
  'test/host/net/mesh/nat-traversal/{observed-address,udp-relay-client}.test.ts',
  'test/host/net/p2p/{admission/former-token,discovery/dht,hostile,network,relay/relay,rotation}.test.ts',
  'test/features/remote-relay/remote-relay.test.ts',
  'test/host/net/rendezvous/{ports,rendezvous}.test.ts',
  'test/host/net/rpc/peers.test.ts',
  'test/host/os/{engines/kairos/engine,images/{parsers,prepare-image},sources/{image-offer,refused}}.test.ts',
  'test/host/os/{images/registry/authentication,slot-engine}.test.ts',
  'test/host/state/store.test.ts',
  'test/architecture/tree.test.ts',
  'test/sim/{generations,explore,failover,hazards,hazards-disks,k0s-fake,k3s-fake,levels}.test.ts',
  'test/sim/{mutation-testing,sites,status,versions}.test.ts',
  'test/tools/{pxe/choice-of-disk,rendezvous-server/room-server}.test.ts',
]
