/**
 * Certificates of k3s and k0s last a year, and are renewed only at a start: all servers may lose theirs on
 * one day.
 */
import { X509Certificate } from 'node:crypto'
import { join } from 'node:path'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { KubernetesOrder } from '../../../../core/plan/orders.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import { readIfExists } from '../managed-files.ts'
import type { KubernetesPaths, NodeRole } from '../paths.ts'
import { certificatesEnd } from '../problems/warnings.ts'

const HOUR_MS = 60 * 60_000
const DAY_MS = 24 * HOUR_MS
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

/** A start renews these along with all others. k0s workers renew theirs while they run. */
const CERTIFICATES: Readonly<Record<KubernetesKind, Readonly<Record<NodeRole, string | null>>>> = {
  k3s: { server: 'server/tls/client-admin.crt', agent: 'agent/client-kubelet.crt' },
  k0s: { server: 'pki/admin.crt', agent: null },
}

/** The one that stands for all of this machine. Null if there is none to watch. */
export async function readCertificate(
  data: string,
  kind: KubernetesKind,
  role: NodeRole,
): Promise<string | null> {
  const file = CERTIFICATES[kind][role]
  return file === null ? null : await readIfExists(join(data, file))
}

/** Expired, or made while the clock was ahead. False for a file that is being written. */
export function isVoid(pem: string, now: number): boolean {
  const end = endOf(pem)
  return end !== null && (end <= now || Date.parse(new X509Certificate(pem).validFrom) - now > HOUR_MS)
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
