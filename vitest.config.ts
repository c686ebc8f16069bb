/**
 * `npm test` is what a person waits for: some minutes on two cores, with the best tests of each part. The others are in
 * files named `*.slow.test.ts`, and `npm run test:all` has these too. There belongs what takes long and repeats a claim
 * for more cases: every step of a power cut, every kind of router, the rarer problems of a whole cluster.
 *
 * Both run two projects. `unit` runs anywhere. `machine` needs root: it makes network namespaces, mounts and real
 * datastores, and mostly waits for what happens there. Where machines cannot be made it is left out and said so; in CI
 * that is a failure. The other projects need root too, and run only if `--project` names them, as their npm scripts do.
 */
import { availableParallelism } from 'node:os'
import { configDefaults, defineConfig, type TestProjectInlineConfiguration } from 'vitest/config'
import { whyNoNamespaces } from './lab/demo/ground.ts'
import { LongestFirst } from './test/longest-first.ts'

const MACHINE = [
  'test/lab/**/*.test.ts',
  // Parts of the daemon on real interfaces, mounts, users and programs.
  'test/host/api/{api,page/browser}.test.ts',
  'test/host/state/{identity/identity,reset,store}.test.ts',
  'test/host/distribution/{copy-aside,etcd/client,etcd/cluster-id,etcd/etcd.slow}.test.ts',
  'test/host/net/mesh/{keys,mesh,mesh.slow,relayed.slow}.test.ts',
  'test/host/net/p2p/{discovery/{mdns,mdns-reach.slow},patience.slow}.test.ts',
  // How long an answer takes decides there.
  'test/host/net/p2p/relay/nearest-relay.slow.test.ts',
  // In a process of its own it has a file system of its own.
  'test/host/state/store-crash.test.ts',
]

const isQuick = process.env.MUSTER_QUICK === '1'
const LEFT_OUT = [...configDefaults.exclude, ...(isQuick ? ['**/*.slow.test.ts'] : [])]

const reason = whyNoNamespaces()
if (reason !== null) {
  const message = `The tests that make machines were left out: ${reason}.`
  if (process.env.CI !== undefined) throw new Error(message)
  // Below the summary, where it is seen.
  process.on('exit', () => process.stderr.write(`${message}\n`))
}

type Project = NonNullable<TestProjectInlineConfiguration['test']>

const unit: Project = {
  name: 'unit',
  setupFiles: 'test/seeded.ts',
  include: ['test/**/*.test.ts'],
  exclude: [...LEFT_OUT, ...MACHINE, 'test/{k3s,k0s,boot,releases,manual,cloud}/**'],
  // A good half of the time they wait for sockets, disks and programs.
  maxWorkers: 2 * availableParallelism(),
  testTimeout: 300_000,
  // No time decides a test.
  expect: { poll: { timeout: 120_000 } },
  // A fresh process for each file would spend half of its time on loading the same modules again.
  isolate: false,
}

const machine: Project = {
  name: 'machine',
  setupFiles: 'test/seeded.ts',
  include: MACHINE,
  exclude: LEFT_OUT,
  globalSetup: 'test/lab/packages.ts',
  // They mostly wait. But some of the slow ones take all of a core.
  maxWorkers: isQuick ? 4 : 3,
  testTimeout: 300_000,
  hookTimeout: 300_000,
}

/** These need a real service manager, or many minutes. */
const NIGHTLY = ['service-managers', 'os-upgrade', 'os-rollback'].map((name) => `test/k3s/${name}.test.ts`)
const isReal = [process.env.K3S_BIN, process.env.K0S_BIN].some((path) => path !== undefined && path !== '')

/** muster with k3s and k0s, and how they behave where it relies on them: on the doubles, or on K3S_BIN and K0S_BIN. */
const k3s: Project = {
  name: 'k3s',
  include: ['test/{k3s,k0s}/**/*.test.ts'],
  exclude: process.env.K3S_NIGHT === '1' ? [] : NIGHTLY,
  globalSetup: 'test/k3s/setup.ts',
  // They mostly wait, but two cores run no more. A real server needs half a GiB of memory.
  maxWorkers: isReal ? 1 : 2,
  maxConcurrency: 3,
  // Every wait has its own timeout, which tells what it saw. This one tells nothing.
  testTimeout: 1_800_000,
  hookTimeout: isReal ? 1_800_000 : 900_000,
}

/** Beside the released program, which is made from this repository's history. */
const releases: Project = {
  name: 'releases',
  include: ['test/releases/**/*.test.ts'],
  globalSetup: 'test/lab/packages.ts',
  testTimeout: 600_000,
  hookTimeout: 600_000,
}

/** The manual's commands, typed on machines with a real systemd. Each step builds on those before it, hence `--bail`. */
const manual: Project = {
  name: 'manual',
  include: ['test/manual/**/*.test.ts'],
  testTimeout: 3_600_000,
  hookTimeout: 1_800_000,
}

/** Cloud images that boot with the real systemd and cloud-init. */
const cloud: Project = {
  name: 'cloud',
  include: ['test/cloud/**/*.test.ts'],
  fileParallelism: false,
  testTimeout: 1_800_000,
  hookTimeout: 900_000,
}

const mayTakeHours =
  process.env.MUSTER_BOOT === 'all' ||
  process.argv.some((word) => /from-(zero|blank)|built-|story|encrypted-/.test(word))

/** Whole machines in QEMU. */
const boot: Project = {
  name: 'boot',
  include: ['test/boot/**/*.test.ts'],
  exclude: mayTakeHours ? [] : ['test/boot/{from-zero,from-blank,built-*,*story*,encrypted-*}.test.ts'],
  globalSetup: 'test/boot/packages.ts',
  fileParallelism: false,
  testTimeout: 900_000,
  hookTimeout: 900_000,
}

const projects = [
  unit,
  ...(reason === null ? [machine] : []),
  ...(process.argv.some((word) => word.startsWith('--project')) ? [k3s, releases, manual, cloud, boot] : []),
]

export default defineConfig({
  test: {
    sequence: { sequencer: LongestFirst },
    projects: projects.map((project, groupOrder) => ({ test: { ...project, sequence: { groupOrder } } })),
  },
})
