/**
 * A daemon that runs only the distribution module, for k3s or k0s. Its one argument has the options as JSON. Each line
 * of stdin is a JSON request: an order, `{"workload": "drain"}`, `{"workload": "uncordon"}` or `{"kubeconfig":
 * ADDRESS}`. The daemon prints responses, facts and log events as JSON lines. Daemons exchange files through a
 * directory that all machines share.
 */
import { copyFileSync, existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { startDistribution } from '../../src/host/distribution/distribution.ts'
import type { ArtefactStore } from '../../src/host/distribution/kubernetes/binary/fetch.ts'

const Options = z.object({
  kind: z.enum(['k3s', 'k0s']),
  sharedDir: z.string().nullable(),
  directory: z.string(),
  runDirectory: z.string(),
  dataDirectory: z.string(),
  binary: z.string().nullable(),
  externalDatastore: z.string().nullable(),
  drainTimeoutMs: z.number(),
  serviceManager: z.enum(['systemd', 'openrc', 'own']).nullable(),
})
/** JSON carries the secrets of an order as lists of numbers. */
const withBytes = (key: string, value: unknown): unknown =>
  /^secret$|Secret$/.test(key) && Array.isArray(value) ? Uint8Array.from(value) : value

const storeAt = (directory: string): ArtefactStore => ({
  async ensure({ sha256 }, { signal } = {}) {
    const path = join(directory, sha256)
    while (!existsSync(path)) await sleep(100, null, signal === undefined ? {} : { signal })
    return path
  },
  async offer(sha256, path) {
    mkdirSync(directory, { recursive: true })
    copyFileSync(path, join(directory, sha256))
  },
  async find(sha256) {
    const path = join(directory, sha256)
    return existsSync(path) ? path : null
  },
  keep: async () => [],
})

const printJson = (line: object): void => void process.stdout.write(`${JSON.stringify(line)}\n`)

const { kind, sharedDir, directory, runDirectory, ...machine } = Options.parse(
  JSON.parse(process.argv[2] ?? ''),
)
const distribution = startDistribution({
  expectedKind: kind,
  directory: `${directory}/etcd`,
  runDirectory,
  kubernetes: {
    ...machine,
    externalDatastore: () => machine.externalDatastore,
    directories: { k3s: directory, k0s: directory },
    root: '/',
    hooks: { before: [], after: [] },
    binDirectory: null,
    content: sharedDir === null ? null : storeAt(sharedDir),
    clusterName: 'test',
  },
  onObservedState: (facts) => printJson({ facts }),
  log: (level, event, fields) => printJson({ level, event, fields }),
  count: () => undefined,
})
printJson({ facts: distribution.observedState() })
const Kubeconfig = z.object({ kubeconfig: z.string() })
const WorkloadChange = z.object({ workload: z.enum(['drain', 'uncordon']) })
const changeWorkload = async ({ workload: change }: z.infer<typeof WorkloadChange>): Promise<void> => {
  try {
    const mustUncordon =
      change === 'drain'
        ? await distribution.drainer.drain(new AbortController().signal)
        : await distribution.drainer.uncordon()
    printJson({ workload: { change, mustUncordon: mustUncordon ?? null, fault: null } })
  } catch (error) {
    printJson({ workload: { change, mustUncordon: null, fault: String(error) } })
  }
}
for await (const line of createInterface({ input: process.stdin })) {
  const change = WorkloadChange.safeParse(JSON.parse(line))
  const request = Kubeconfig.safeParse(JSON.parse(line))
  if (change.success) void changeWorkload(change.data)
  else if (request.success)
    printJson({
      kubeconfig: await distribution
        .kubeconfig(request.data.kubeconfig)
        .catch((error: unknown) => String(error)),
    })
  else distribution.apply(JSON.parse(line, withBytes))
}
// The test has closed the input.
await distribution.stop()
