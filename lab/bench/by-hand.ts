/**
 * Starts k3s or k0s servers by hand, in the fastest order: the first alone until its API is ready, then all
 * others at once.
 */
import { rawAs } from '../kubernetes/administrator.ts'
import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import type { BenchKubernetes } from './kubernetes.ts'

const JOIN_TOKEN = '/run/join-token'

/** Resolves when the API server and the Node of every server are ready. */
export async function startByHand(
  kubernetes: BenchKubernetes,
  hosts: readonly LabHost[],
  timeoutMs: number,
): Promise<void> {
  const [first, ...others] = hosts
  if (first === undefined) throw new Error('a host is needed')
  const { admin } = kubernetes
  const look = (host: LabHost, what: string, isSo: () => Promise<boolean>): Promise<unknown> =>
    until(`${host.name}: ${what}`, isSo, {
      timeoutMs,
      everyMs: 250,
      describe: async () => (await host.exec(['tail', '-n', '20', LOG])).stdout,
    })
  const ready = (host: LabHost) =>
    look(host, 'ready', async () => (await rawAs(host, admin, '/readyz')) === 'ok')
  const start = kubernetes.kind === 'k3s' ? startK3s : startK0s
  start(kubernetes, first, null)
  await ready(first)
  const invitation = kubernetes.kind === 'k3s' ? first.address : await invite(kubernetes, first)
  for (const host of others) start(kubernetes, host, invitation)
  await Promise.all(others.map(ready))
  await look(first, `${hosts.length} Nodes are ready`, async () => {
    const text = await rawAs(first, admin, '/api/v1/nodes')
    return (text?.match(/"type":"Ready","status":"True"/g) ?? []).length === hosts.length
  })
}

const LOG = '/run/by-hand.log'
/** Restarts the server whenever it exits, like k3s' own unit. Old k3s releases exit while another server joins. */
const KEPT = `while :; do "$@" >> ${LOG} 2>&1; sleep 5; done`

function run({ program, args }: BenchKubernetes, host: LabHost, ...words: string[]): void {
  host.spawn(['sh', '-c', KEPT, 'sh', program, ...words, ...args])
}

/** @param through a ready server's address; null for the first server */
function startK3s(kubernetes: BenchKubernetes, host: LabHost, through: string | null): void {
  const way = through === null ? '--cluster-init' : `--server=https://${through}:6443`
  run(kubernetes, host, 'server', way, '--token=by-hand')
}

/** @param token null for the first controller */
function startK0s(kubernetes: BenchKubernetes, host: LabHost, token: string | null): void {
  const both = ['controller', '--enable-worker', '--no-taints']
  if (token === null) run(kubernetes, host, ...both)
  else
    host.spawn([
      'sh',
      '-c',
      `umask 077; printf %s "$0" > ${JOIN_TOKEN}; ${KEPT}`,
      token,
      ...[kubernetes.program, ...both, '--token-file', JOIN_TOKEN, ...kubernetes.args],
    ])
}

async function invite({ program }: BenchKubernetes, first: LabHost): Promise<string> {
  const { stdout, stderr } = await first.exec([program, 'token', 'create', '--role=controller'])
  if (stdout === '') throw new Error(`k0s made no token: ${stderr}`)
  return stdout.trim()
}
