/**
 * The commands and files that walkthrough.test.ts takes from the manual. This separate module lets `npm test` check,
 * without machines, that they still exist, and find the commands that no test runs.
 */
import { block, command, type DocCommand, shownFile } from '../../lab/manual/pages.ts'

const TUTORIAL = 'docs/getting-started.md'
const APPS = 'docs/apps.md'
const BACKUPS = 'docs/backups.md'
const INSTALLING = 'docs/installing.md'
const KUBERNETES = 'docs/kubernetes.md'
const MACHINES = 'docs/machines.md'
const MEMBERSHIP = 'docs/membership.md'
const REMOTE = 'docs/remote-access.md'
const TROUBLESHOOTING = 'docs/troubleshooting.md'
const UPGRADES = 'docs/upgrades.md'

export const FILES = {
  tokenOnly: shownFile(TUTORIAL, 'token:'),
  backupFolder: shownFile(BACKUPS, 'folder:'),
  remote: shownFile(REMOTE, 'remote:'),
}

export const BLOCKS = {
  onLaptop: block(TUTORIAL, 'npm run build'),
  install: block(TUTORIAL, 'sudo apt install ./muster_'),
  getKubeconfig: block(TUTORIAL, 'sudo muster status --wait'),
  backUpAndRestore: block(BACKUPS, 'muster snapshot save'),
  allowKey: block(REMOTE, 'sudo muster operator add'),
  runRendezvous: block('docs/rendezvous.md', 'systemctl enable --now muster-rendezvous'),
  shrinkDatastore: block('docs/rare-failures.md', 'etcdctl defrag'),
  remove: block(INSTALLING, 'muster node remove'),
}

export const COMMANDS = {
  status: command(TUTORIAL, 'muster status'),
  help: command(TUTORIAL, 'muster help COMMAND'),
  listNodes: command(MACHINES, 'muster node list'),
  setAddress: command(TUTORIAL, 'sudo muster config set address'),
  applyApp: command(TUTORIAL, 'sudo muster app apply'),
  updateApp: command(APPS, 'muster app apply shop.yaml'),
  listApps: command(APPS, 'muster app list'),
  appHistory: command(APPS, 'muster app history'),
  showApp: command(APPS, 'muster app show'),
  rollBackApp: command(APPS, 'muster app rollback'),
  removeApp: command(APPS, 'muster app remove shop'),
  askApp: command(TUTORIAL, 'curl http://'),
  pin: command(MACHINES, 'muster token pin'),
  set: command(KUBERNETES, 'muster config set KEY'),
  setFailover: command('docs/high-availability.md', 'muster config set failover_after'),
  addArgument: command(KUBERNETES, 'sudo muster config add'),
  watchRollout: command(UPGRADES, 'muster rollout status --watch'),
  rollBack: command(UPGRADES, 'muster rollout rollback'),
  upgrade: command(UPGRADES, 'muster k3s upgrade ./k3s'),
  pause: command(UPGRADES, 'muster rollout pause'),
  showRollout: command(UPGRADES, 'muster rollout status'),
  resume: command(UPGRADES, 'muster rollout resume'),
  reboot: command(MACHINES, 'muster run --drain -- reboot'),
  updatePackages: command(UPGRADES, 'muster run --all --drain --timeout'),
  restartMuster: command(BACKUPS, 'systemctl restart muster'),
  waitForRestore: command(BACKUPS, 'muster status --wait ready'),
  doctor: command(TROUBLESHOOTING, 'muster doctor'),
  logs: command(TROUBLESHOOTING, 'muster logs NODE'),
  events: command(TROUBLESHOOTING, 'muster events'),
  support: command(TROUBLESHOOTING, 'muster support'),
  history: command('docs/monitoring.md', 'muster history'),
  newKey: command(REMOTE, 'muster operator new ~'),
  addContext: command(REMOTE, 'muster context add shop-12'),
  authorizeColleague: command(REMOTE, 'muster --cluster shop-12 operator add'),
  listServerIds: command(REMOTE, 'muster --cluster shop-12 node list'),
  addColleagueContext: command(REMOTE, 'chmod 600 key.pem'),
  removeKey: command(REMOTE, 'muster operator remove KEY'),
  sites: command(REMOTE, 'muster sites'),
  useContext: command(REMOTE, 'muster context use shop-12'),
  remoteKubeconfig: command('docs/permissions.md', 'muster --cluster shop-12 kubeconfig --address'),
  approve: command(MEMBERSHIP, 'muster node approve NAME --server'),
  startMuster: command(MEMBERSHIP, 'systemctl restart muster'),
  replace: command(MACHINES, 'muster node replace OLD NEW'),
  promote: command(MACHINES, 'muster node promote NAME'),
  demote: command(MACHINES, 'muster node demote NAME'),
}

export const TESTED: readonly DocCommand[] = [...Object.values(BLOCKS).flat(), ...Object.values(COMMANDS)]
