/**
 * A test's folder and suffix select its project and suite (test/README.md). MUSTER_SUITE limits the projects `unit` and
 * `machine` to the `quick` or the `extended` suite. The other projects run only if the command line names them, with
 * `--project` or by a path.
 */
import { availableParallelism } from 'node:os'
import { configDefaults, defineConfig, type TestProjectInlineConfiguration } from 'vitest/config'
import { JsonReporter } from 'vitest/node'
import { LongestFirst } from './test/longest-first.ts'
import { IS_PRIVILEGED, REQUIREMENTS } from './test/requirements.ts'
import { SummaryReporter } from './test/summary-reporter.ts'

const { MUSTER_SUITE: suite = 'all', MUSTER_TEST_REPORT: reportFile } = process.env
if (!['quick', 'extended', 'all'].includes(suite))
  throw new Error(`MUSTER_SUITE must be quick, extended or all, not "${suite}"`)

// Tests build images and root file systems whose files other users must be able to read.
process.umask(0o022)

const MACHINE = ['test/e2e/**/*.test.ts', 'test/**/*.machine?(.slow).test.ts']
const SMOKE = ['test/e2e/**/*.smoke.test.ts']
const EXTENDED = ['test/**/*.extended.test.ts']
const EXCLUDED = [...configDefaults.exclude, ...(suite === 'all' ? [] : ['**/*.slow.test.ts'])]
const isNamed = (pattern: RegExp): boolean =>
  suite === 'all' && process.argv.slice(2).some((word) => pattern.test(word))
const isProjectNamed = isNamed(/^--project|\btest\/(k3s|pods|k0s|releases|manual|cloud|boot)\b/)

const footer: string[] = []
if (suite === 'quick') footer.push('This was the quick suite. `npm run test:extended` runs the longer tests.')
else if (!IS_PRIVILEGED) {
  const message =
    'The longer tests of the project `machine` were not loaded: they need root and /dev/net/tun.'
  if (reportFile !== undefined) throw new Error(message)
  footer.push(message)
}

type Project = NonNullable<TestProjectInlineConfiguration['test']>

const unit: Project = {
  name: 'unit',
  setupFiles: 'test/seeded.ts',
  include: suite === 'extended' ? EXTENDED : ['test/**/*.test.ts'],
  exclude: [
    ...EXCLUDED,
    ...MACHINE,
    ...(suite === 'quick' ? EXTENDED : []),
    'test/{k3s,pods,k0s,boot,releases,manual,cloud}/**',
  ],
  // One worker per core, because tests with sockets run against the product's real deadlines.
  maxWorkers: availableParallelism(),
  testTimeout: 300_000,
  hookTimeout: 300_000,
  // Long enough that a busy computer does not fail a test.
  expect: { poll: { timeout: 120_000 } },
  // A fresh process for each file would spend half of its time on loading the same modules again.
  isolate: false,
}

const machine: Project = {
  name: 'machine',
  setupFiles: 'test/seeded.ts',
  include: suite === 'quick' || !IS_PRIVILEGED ? SMOKE : MACHINE,
  exclude: [...EXCLUDED, ...(suite === 'extended' ? SMOKE : [])],
  globalSetup: IS_PRIVILEGED ? 'test/e2e/packages.ts' : [],
  // These tests mostly wait, but some slow ones use a whole core.
  maxWorkers: suite === 'quick' ? availableParallelism() : suite === 'extended' ? 4 : 3,
  // Each wait has a shorter timeout with a better error message.
  testTimeout: 1_200_000,
  hookTimeout: 1_200_000,
}

const isReal = [process.env.K3S_BIN, process.env.K0S_BIN].some((path) => path !== undefined && path !== '')

/** muster with k3s and k0s, and how they behave where it relies on them: on the fakes, or on K3S_BIN and K0S_BIN. */
const k3s: Project = {
  name: 'k3s',
  include: ['test/{k3s,pods,k0s}/**/*.test.ts'],
  globalSetup: 'test/k3s/setup.ts',
  // They mostly wait, but two cores run no more. A real server needs half a GiB of memory.
  maxWorkers: isReal ? 1 : 2,
  maxConcurrency: 3,
  // Each wait has a shorter timeout with a better error message.
  testTimeout: 1_800_000,
  hookTimeout: isReal ? 1_800_000 : 900_000,
}

/** Compatibility with earlier releases, which are built from this repository's history. */
const releases: Project = {
  name: 'releases',
  include: ['test/releases/**/*.test.ts'],
  globalSetup: isReal ? 'test/k3s/setup.ts' : 'test/e2e/packages.ts',
  testTimeout: isReal ? 1_800_000 : 600_000,
  hookTimeout: isReal ? 1_800_000 : 600_000,
}

/** The manual's commands, typed on machines with a real systemd. Each step builds on those before it. */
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

/** Whole machines in QEMU. */
const boot: Project = {
  name: 'boot',
  include: ['test/boot/**/*.test.ts'],
  globalSetup: 'test/boot/packages.ts',
  fileParallelism: false,
  testTimeout: 900_000,
  hookTimeout: 900_000,
}

const projects = [unit, machine, ...(isProjectNamed ? [k3s, releases, manual, cloud, boot] : [])]

export default defineConfig({
  test: {
    bail: isNamed(/\btest\/manual\b/) ? 1 : 0,
    globalSetup: suite === 'quick' ? 'test/clean-environment.ts' : [],
    tags: [...REQUIREMENTS],
    reporters: [
      // The other projects have a few long tests, so their progress is worth printing.
      isProjectNamed ? 'verbose' : new SummaryReporter(footer),
      // For .ci/tests.mjs.
      ...(reportFile === undefined ? [] : [new JsonReporter({ outputFile: reportFile })]),
    ],
    sequence: { sequencer: LongestFirst },
    projects: projects.map((project, groupOrder) => ({ test: { ...project, sequence: { groupOrder } } })),
  },
})
