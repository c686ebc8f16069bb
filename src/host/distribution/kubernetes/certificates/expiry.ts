/**
 * Certificates of k3s and k0s last a year, and are renewed only at a start: all servers may lose theirs on
 * one day.
 */
import { X509Certificate } from 'node:crypto'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import { readIfExists } from '../managed-files.ts'
import type { KubernetesPaths } from '../paths.ts'
import { certificatesEnd } from '../problems/warnings.ts'

const DAY_MS = 24 * 60 * 60 * 1_000
/** k3s renews only in the last 120 days, older releases in the last 90. */
const WARNED_MS = 60 * DAY_MS

/**
 * Without a clock battery a machine boots in 1970 or 2000. systemd sets at least its own build date, which is
 * later.
 */
const EARLIEST = Date.UTC(2022, 0, 1)

/**
 * Before the CA is made, for ten years. Made in 2000, it would expire as soon as the clock is set, and no
 * restart renews it.
 */
export function checkClock(kind: KubernetesKind, now = Date.now()): void {
  if (now >= EARLIEST) return
  throw new DatastoreError({
    code: `${kind}.clock-past`,
    severity: 'error',
    message: `this machine’s clock says ${new Date(now).toISOString()}: certificates made now would expire as soon as the clock is set`,
    hint: 'allow outgoing 123/udp, so that a time server can set the clock, or set it with `date -s`; muster then continues by itself',
  })
}

/** @param path a certificate that each start renews */
export async function expiryWarnings(
  role: KubernetesOrder['role'],
  { program }: Pick<KubernetesPaths, 'program'>,
  path: string,
  now = Date.now(),
): Promise<HostProblem[]> {
  const end = endOf((await readIfExists(path)) ?? '')
  if (end === null || end - now > WARNED_MS) return []
  return [certificatesEnd(program.kind, program.services[role], new Date(end), end <= now)]
}

export async function isExpired(path: string, now = Date.now()): Promise<boolean> {
  const end = endOf((await readIfExists(path)) ?? '')
  return end !== null && end <= now
}

function endOf(pem: string): number | null {
  try {
    return Date.parse(new X509Certificate(pem).validTo)
  } catch {
    return null
  }
}
