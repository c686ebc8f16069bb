/** Probes the network and the volumes from this machine, without sending requests to any app. */
import { once } from 'node:events'
import { access, constants } from 'node:fs/promises'
import { connect } from 'node:net'
import { networkInterfaces } from 'node:os'
import ipaddr from 'ipaddr.js'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { type CheckOutcome, failedOutcome, PASSED } from '../../core/serving/verdict.ts'
import type { EntryPoint, NodeScan, ProbeTarget } from './node-scan.ts'

export const PROBE_TIMEOUT_MS = 2_000
/** How often a failed network probe is retried, because a Service may route it to a pod on another, broken machine. */
const PROBE_RETRIES = 6

async function connectOnce({ host, port }: ProbeTarget): Promise<void> {
  const socket = connect({ host, port })
  await once(socket, 'connect', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) }).finally(() =>
    socket.destroy(),
  )
}

/** Returns null if the target accepts a connection, and otherwise the error code. */
export const connectionError = (target: ProbeTarget): Promise<string | null> =>
  connectOnce(target).then(
    () => null,
    (error: unknown) => String(errorCode(error)),
  )

/** Sends full-size packets that are not a valid request, so the Ingress controller rejects them and no app sees them. */
export async function sendFullSize({ host, port }: ProbeTarget): Promise<void> {
  const socket = connect({ host, port }).resume()
  socket.write(`${'x'.repeat(10_000)}\r\n\r\n`)
  try {
    await once(socket, 'end', { signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) })
  } catch (error) {
    if (errorCode(error) !== 'ECONNRESET') throw error
  } finally {
    socket.destroy()
  }
}

export async function probeTcp(target: ProbeTarget, attempt = connectOnce): Promise<CheckOutcome> {
  try {
    await attempt(target)
    return PASSED
  } catch (error) {
    const reason = errorCode(error) === 'ABORT_ERR' ? 'timeout' : errorCode(error)
    return await Promise.any(Array.from({ length: PROBE_RETRIES }, () => attempt(target))).then(
      () => PASSED,
      () => failedOutcome(`cannot connect to ${target.host} port ${target.port} (${reason})`),
    )
  }
}

/**
 * Checks that the Ingress port on this machine accepts connections. A local connection can bypass the firewall's
 * `forward` chain, so this function also connects to the load balancer pod, whose traffic passes through that chain.
 */
export async function probeEntryPoint(
  { host, port, balancer }: EntryPoint,
  lan: string | null,
): Promise<CheckOutcome> {
  if (balancer === null) return await probeTcp({ host, port })
  if (balancer.host === null) return failedOutcome('the load balancer pod (svclb) is not ready')

  const outcomes = await Promise.all(
    [lan ?? host, balancer.host].map((probedHost) => probeTcp({ host: probedHost, port })),
  )
  return outcomes.find(({ state }) => state === 'failed') ?? PASSED
}

/** Returns this machine's IPv4 address in the same subnet as `otherAddress`, or null if it has no such address. */
export function findLocalAddressInSubnet(otherAddress: string | undefined): string | null {
  if (otherAddress === undefined || !ipaddr.IPv4.isValid(otherAddress)) return null

  const match = Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ family, internal, address }) => family === 'IPv4' && !internal && address !== otherAddress)
    .find(({ cidr }) => cidr !== null && ipaddr.IPv4.parse(otherAddress).match(ipaddr.IPv4.parseCIDR(cidr)))
  return match?.address ?? null
}

/** Checks that the directories of this machine's volumes exist and are writable, even if no pod uses them now. */
export async function probeVolumes(paths: NodeScan['volumes']): Promise<CheckOutcome> {
  for (const path of paths) {
    const reason = await access(path, constants.W_OK).then(() => null, errorText)
    if (reason !== null) return failedOutcome(`a volume is not writable: ${reason}`)
  }
  return PASSED
}
