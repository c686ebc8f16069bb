/**
 * `npm test` is what a person waits for: some minutes on two cores, with the best tests of each part. The others are in
 * files named `*.slow.test.ts`, and `npm run test:all` has these too. There belongs what takes long and repeats a claim
 * for more cases: every step of a power cut, every kind of router, the rarer problems of a whole cluster.
 *
 * Two kinds of tests. `unit` runs anywhere. `machine` needs root: it makes network namespaces, mounts and real
 * datastores, and mostly waits for what happens there. Where machines cannot be made it is left out and said so; in CI
 * that is a failure.
 */
import { availableParallelism } from 'node:os'
import { configDefaults, defineConfig } from 'vitest/config'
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

export default defineConfig({
  test: {
    sequence: { sequencer: LongestFirst },
    projects: [
      {
        test: {
          name: 'unit',
          setupFiles: 'test/seeded.ts',
          include: ['test/**/*.test.ts'],
          exclude: [...LEFT_OUT, ...MACHINE, 'test/{k3s,k0s,boot,releases,manual}/**'],
          // A good half of the time they wait for sockets, disks and programs.
          maxWorkers: 2 * availableParallelism(),
          testTimeout: 300_000,
          // No time decides a test.
          expect: { poll: { timeout: 120_000 } },
          // A fresh process for each file would spend half of its time on loading the same modules again.
          isolate: false,
          sequence: { groupOrder: 0 },
        },
      },
      ...(reason === null
        ? [
            {
              test: {
                name: 'machine',
                setupFiles: 'test/seeded.ts',
                include: MACHINE,
                exclude: LEFT_OUT,
                globalSetup: 'test/lab/packages.ts',
                // They mostly wait. But some of the slow ones take all of a core.
                maxWorkers: isQuick ? 4 : 3,
                testTimeout: 300_000,
                hookTimeout: 300_000,
                sequence: { groupOrder: 1 },
              },
            },
          ]
        : []),
    ],
  },
})
