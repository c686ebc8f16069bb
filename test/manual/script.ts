/**
 * What story.test.ts takes from the pages. It is apart from the story so that `npm test` can tell, without
 * machines, that the pages still have all this, and which of their commands nobody plays.
 */
import { block, command, type DocCommand, shownFile } from '../../lab/manual/pages.ts'

const README = 'README.md'
const APPS = 'docs/apps.md'
const BACKUPS = 'docs/backups.md'
const INSTALLING = 'docs/installing.md'
const KUBERNETES = 'docs/kubernetes.md'
const NETWORK = 'docs/network.md'
const RECOVERY = 'docs/recovery.md'
const REMOTE = 'docs/remote.md'
const TROUBLESHOOTING = 'docs/troubleshooting.md'
const UPGRADES = 'docs/upgrades.md'
const WATCHING = 'docs/watching.md'

export const FILES = {
  tokenOnly: shownFile(README, 'token:'),
  backupFolder: shownFile(BACKUPS, 'folder:'),
  remote: shownFile(REMOTE, 'remote:'),
}

export const BLOCKS = {
  onLaptop: block(README, 'npm run build &&'),
  install: block(README, 'sudo apt install ./muster_'),
  getKubeconfig: block(README, 'sudo muster status --wait'),
  backUpAndRestore: block(BACKUPS, 'muster snapshot save'),
  allowKey: block(REMOTE, 'sudo muster operator add'),
  runRendezvous: block(NETWORK, 'systemctl enable --now muster-rendezvous'),
  shrinkDatastore: block(TROUBLESHOOTING, 'etcdctl defrag'),
  remove: block(INSTALLING, 'muster node remove'),
}

export const COMMANDS = {
  status: command(README, 'muster status'),
  help: command(README, 'muster help VERB'),
  listNodes: command(README, 'muster node list'),
  setAddress: command(README, 'sudo muster config set address'),
  applyApp: command(README, 'sudo muster app apply'),
  updateApp: command(APPS, 'muster app apply shop.yaml'),
  listApps: command(APPS, 'muster app list'),
  removeApp: command(APPS, 'muster app remove shop'),
  askApp: command(README, 'curl http://'),
  pin: command(README, 'muster token pin'),
  set: command(README, 'muster config set KEY'),
  setFailover: command('docs/failover.md', 'muster config set failover_after'),
  addArgument: command(KUBERNETES, 'sudo muster config add'),
  watchRollout: command(UPGRADES, 'muster rollout status --watch'),
  rollBack: command(README, 'muster rollout rollback'),
  upgrade: command(README, 'muster k3s upgrade'),
  pause: command(README, 'muster rollout pause'),
  showRollout: command(README, 'muster rollout status'),
  resume: command(UPGRADES, 'muster rollout resume'),
  reboot: command(README, 'muster act run --drain -- reboot'),
  updatePackages: command(UPGRADES, 'muster act run --all --drain --timeout'),
  restartMuster: command(BACKUPS, 'systemctl restart muster'),
  waitForRestore: command(BACKUPS, 'muster status --wait ready'),
  doctor: command(TROUBLESHOOTING, 'muster doctor'),
  logs: command(TROUBLESHOOTING, 'muster logs NODE'),
  events: command(TROUBLESHOOTING, 'muster events'),
  support: command(TROUBLESHOOTING, 'muster support'),
  history: command(WATCHING, 'muster history'),
  newKey: command(REMOTE, 'muster operator new ~'),
  addContext: command(REMOTE, 'muster context add'),
  sites: command(REMOTE, 'muster sites'),
  useContext: command(REMOTE, 'muster context use shop-12'),
  remoteKubeconfig: command(REMOTE, 'muster --cluster shop-12 kubeconfig'),
  onAllClusters: command(REMOTE, 'for shop in'),
  approve: command(RECOVERY, 'muster node approve NAME --server'),
  startMuster: command(BACKUPS, 'systemctl start muster'),
  replace: command(RECOVERY, 'muster node replace OLD NEW'),
  promote: command(README, 'muster node promote'),
  demote: command(README, 'muster node demote'),
}

export const PLAYED: readonly DocCommand[] = [...Object.values(BLOCKS).flat(), ...Object.values(COMMANDS)]
