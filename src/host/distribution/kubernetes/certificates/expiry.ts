/** Checks when the certificates of k3s and k0s expire. They last a year, and are renewed only at startup. */
import { X509Certificate } from 'node:crypto'
import { join } from 'node:path'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesKind } from '../../../../core/base/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import type { NodeRole } from '../binary/binary-info.ts'
import { readIfExists } from '../managed-files.ts'
import type { KubernetesPaths } from '../paths.ts'
import { certificatesExpiring } from '../problems/warnings.ts'

const MINUTE_MS = 60_000
const DAY_MS = 24 * 60 * MINUTE_MS
/** How long before expiry muster warns. k3s renews certificates only in their last 120 days (older releases: 90). */
const EXPIRY_WARNING_WINDOW_MS = 60 * DAY_MS

/**
 * The earliest plausible time. An earlier time means that the clock is unset, because a machine without an RTC boots in
 * 1970 or 2000. A clock that systemd has advanced to its own build date is accepted.
 */
const EARLIEST_PLAUSIBLE_TIME = Date.UTC(2022, 0, 1)

/** Throws if the clock is unset, because a ten-year CA dated 2000 would expire as soon as the clock is corrected. */
export function checkClock(kind: KubernetesKind, now = Date.now()): void {
  if (now >= EARLIEST_PLAUSIBLE_TIME) return
  throw new DatastoreError({
    code: `${kind}.clock-past`,
    message: `this machine’s clock is wrong (${new Date(now).toISOString()}): certificates issued now would expire as soon as the clock is corrected`,
    hint: 'allow outgoing 123/udp, so that a time server can set the clock, or set it with `date -s`; muster then continues automatically',
  })
}

/**
 * The certificate to monitor for each role. One is enough, because all certificates are renewed together at startup.
 * k0s agents need no monitoring, because they renew their certificates while running.
 */
const MONITORED_CERTIFICATES: Readonly<Record<KubernetesKind, Readonly<Record<NodeRole, string | null>>>> = {
  k3s: { server: 'server/tls/client-admin.crt', agent: 'agent/client-kubelet.crt' },
  k0s: { server: 'pki/admin.crt', agent: null },
}

/** Reads the one certificate whose expiry muster monitors on this machine. Returns null if there is none. */
export async function readCertificate(
  dataDirectory: string,
  kind: KubernetesKind,
  role: NodeRole,
): Promise<string | null> {
  const file = MONITORED_CERTIFICATES[kind][role]
  return file === null ? null : await readIfExists(join(dataDirectory, file))
}

/** Whether the certificate is expired or not yet valid. Returns false if it cannot be parsed, as during a write. */
export function isOutsideValidity(pem: string, now: number): boolean {
  const expiresAt = parseExpiry(pem)
  return (
    expiresAt !== null &&
    (expiresAt <= now || Date.parse(new X509Certificate(pem).validFrom) - now > MINUTE_MS)
  )
}

/** Warns if the certificate at `path`, which a restart would renew, has expired or will expire soon. */
export async function expiryWarnings(
  role: KubernetesSpec['role'],
  { binaryInfo }: Pick<KubernetesPaths, 'binaryInfo'>,
  path: string,
  now = Date.now(),
): Promise<HostProblem[]> {
  const expiresAt = parseExpiry((await readIfExists(path)) ?? '')
  if (expiresAt === null || expiresAt - now > EXPIRY_WARNING_WINDOW_MS) return []
  return [
    certificatesExpiring(binaryInfo.kind, binaryInfo.services[role], new Date(expiresAt), expiresAt <= now),
  ]
}

export async function isExpired(path: string, now = Date.now()): Promise<boolean> {
  const expiresAt = parseExpiry((await readIfExists(path)) ?? '')
  return expiresAt !== null && expiresAt <= now
}

function parseExpiry(pem: string): number | null {
  try {
    return Date.parse(new X509Certificate(pem).validTo)
  } catch {
    return null
  }
}
