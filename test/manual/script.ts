/**
 * What walkthrough.test.ts takes from the pages. It is apart from the scenario so that `npm test` can tell, without
 * machines, that the pages still have all this, and which of their commands nobody plays.
 */
import { block, command, type DocCommand, shownFile } from '../../lab/manual/pages.ts'

const TUTORIAL = 'docs/getting-started.md'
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
  tokenOnly: shownFile(TUTORIAL, 'token:'),
  backupFolder: shownFile(BACKUPS, 'folder:'),
  remote: shownFile(REMOTE, 'remote:'),
}

export const BLOCKS = {
  onLaptop: block(TUTORIAL, 'npm run build &&'),
  install: block(TUTORIAL, 'sudo apt install ./muster_'),
  getKubeconfig: block(TUTORIAL, 'sudo muster status --wait'),
  backUpAndRestore: block(BACKUPS, 'muster snapshot save'),
  allowKey: block(REMOTE, 'sudo muster operator add'),
  runRendezvous: block(NETWORK, 'systemctl enable --now muster-rendezvous'),
  shrinkDatastore: block(TROUBLESHOOTING, 'etcdctl defrag'),
  remove: block(INSTALLING, 'muster node remove'),
}

export const COMMANDS = {
  status: command(TUTORIAL, 'muster status'),
  help: command(TUTORIAL, 'muster help COMMAND'),
  listNodes: command(TUTORIAL, 'muster node list'),
  setAddress: command(TUTORIAL, 'sudo muster config set address'),
  applyApp: command(TUTORIAL, 'sudo muster app apply'),
  updateApp: command(APPS, 'muster app apply shop.yaml'),
  listApps: command(APPS, 'muster app list'),
  removeApp: command(APPS, 'muster app remove shop'),
  askApp: command(TUTORIAL, 'curl http://'),
  pin: command(TUTORIAL, 'muster token pin'),
  set: command(TUTORIAL, 'muster config set KEY'),
  setFailover: command('docs/failover.md', 'muster config set failover_after'),
  addArgument: command(KUBERNETES, 'sudo muster config add'),
  watchRollout: command(UPGRADES, 'muster rollout status --watch'),
  rollBack: command(TUTORIAL, 'muster rollout rollback'),
  upgrade: command(TUTORIAL, 'muster k3s upgrade'),
  pause: command(TUTORIAL, 'muster rollout pause'),
  showRollout: command(TUTORIAL, 'muster rollout status'),
  resume: command(UPGRADES, 'muster rollout resume'),
  reboot: command(TUTORIAL, 'muster run --drain -- reboot'),
  updatePackages: command(UPGRADES, 'muster run --all --drain --timeout'),
  restartMuster: command(BACKUPS, 'systemctl restart muster'),
  waitForRestore: command(BACKUPS, 'muster status --wait ready'),
  doctor: command(TROUBLESHOOTING, 'muster doctor'),
  logs: command(TROUBLESHOOTING, 'muster logs NODE'),
  events: command(TROUBLESHOOTING, 'muster events'),
  support: command(TROUBLESHOOTING, 'muster support'),
  history: command(WATCHING, 'muster history'),
  newKey: command(REMOTE, 'muster operator new ~'),
  addContext: command(REMOTE, 'muster context add shop-12'),
  sites: command(REMOTE, 'muster sites'),
  useContext: command(REMOTE, 'muster context use shop-12'),
  remoteKubeconfig: command(REMOTE, 'muster --cluster shop-12 kubeconfig'),
  onAllClusters: command(REMOTE, 'for shop in'),
  approve: command(RECOVERY, 'muster node approve NAME --server'),
  startMuster: command(RECOVERY, 'systemctl start muster'),
  replace: command(RECOVERY, 'muster node replace OLD NEW'),
  promote: command(TUTORIAL, 'muster node promote'),
  demote: command(TUTORIAL, 'muster node demote'),
}

export const PLAYED: readonly DocCommand[] = [...Object.values(BLOCKS).flat(), ...Object.values(COMMANDS)]
