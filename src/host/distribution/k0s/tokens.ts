/**
 * Creates k0s join tokens. A join token is a gzipped, base64-encoded kubeconfig (pkg/token/joinencode.go) with a
 * server's address, the CA certificate and a bootstrap token.
 *
 * muster derives bootstrap tokens from the plan's secrets, and every server maintains their Secrets (like `k0s token
 * pre-shared`, k0s: docs/custom-ca.md). A joining node can therefore create its own token for any server. A rotation
 * only replaces the Secrets, because nodes that have joined use certificates.
 */
import { gzipSync } from 'node:zlib'
import { hkdf } from '@noble/hashes/hkdf.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { stringify } from 'yaml'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { serverUrl } from '../kubernetes/paths.ts'
import { JOIN_PORT } from './paths.ts'

type Role = KubernetesSpec['role']

/** A Kubernetes bootstrap token, such as `abcdef.0123456789abcdef`. The ID before the dot is public. */
export interface BootstrapToken {
  readonly id: string
  readonly secret: string
}

const K0S_ROLE_NAMES = { server: 'controller', agent: 'worker' } as const

export function bootstrapToken(role: Role, secret: Uint8Array, epoch: number): BootstrapToken {
  const text = deriveBase36(secret, `k0s ${K0S_ROLE_NAMES[role]} token ${epoch}`, 22)
  return { id: text.slice(0, 6), secret: text.slice(6) }
}

export function joinToken(role: Role, address: string, ca: string, { id, secret }: BootstrapToken): string {
  // k0s infers from the user name whether the token is for a controller or a worker.
  const user = role === 'server' ? 'controller-bootstrap' : 'kubelet-bootstrap'
  const kubeconfig = {
    apiVersion: 'v1',
    kind: 'Config',
    clusters: [
      {
        name: 'k0s',
        cluster: {
          server: serverUrl(address, ...(role === 'server' ? [JOIN_PORT] : [])),
          'certificate-authority-data': Buffer.from(ca).toString('base64'),
        },
      },
    ],
    contexts: [{ name: 'k0s', context: { cluster: 'k0s', user } }],
    'current-context': 'k0s',
    users: [{ name: user, user: { token: `${id}.${secret}` } }],
  }

  return gzipSync(stringify(kubeconfig, { lineWidth: 0 })).toString('base64')
}

export const BOOTSTRAP_LABEL = 'muster.dev/invitation'

/** Builds a bootstrap token's Secret like kubeadm's BootstrapTokenToSecret, with k0s' usages (pkg/token/manager.go). */
export function bootstrapSecret(role: Role, token: BootstrapToken): BootstrapSecret {
  const usages =
    role === 'server'
      ? // Older k0s releases call this key `usage-controller-join`, so both keys are set.
        ['usage-bootstrap-controller-join', 'usage-controller-join']
      : ['usage-bootstrap-authentication']
  const data = {
    'token-id': token.id,
    'token-secret': token.secret,
    description: `${K0S_ROLE_NAMES[role]}s of this cluster join with it; muster keeps it`,
    ...Object.fromEntries(usages.map((usage) => [usage, 'true'])),
  }
  const encoded = Object.entries(data).map(([key, value]) => [key, Buffer.from(value).toString('base64')])

  return {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: {
      name: `bootstrap-token-${token.id}`,
      namespace: 'kube-system',
      labels: { [BOOTSTRAP_LABEL]: K0S_ROLE_NAMES[role] },
    },
    type: 'bootstrap.kubernetes.io/token',
    data: Object.fromEntries(encoded),
  }
}

export interface BootstrapSecret {
  readonly apiVersion: 'v1'
  readonly kind: 'Secret'
  readonly metadata: {
    readonly name: string
    readonly namespace: string
    readonly labels: Readonly<Record<string, string>>
  }
  readonly type: string
  readonly data: Readonly<Record<string, string>>
}

const BASE36_DIGITS = '0123456789abcdefghijklmnopqrstuvwxyz'

/** Derives a base-36 string from the secret. It uses rejection sampling to avoid modulo bias. */
function deriveBase36(secret: Uint8Array, purpose: string, length: number): string {
  const bytes = hkdf(sha256, secret, undefined, new TextEncoder().encode(purpose), 8 * length)
  const unbiasedBytes = [...bytes].filter((byte) => byte < 256 - (256 % BASE36_DIGITS.length))
  return unbiasedBytes
    .slice(0, length)
    .map((byte) => BASE36_DIGITS[byte % BASE36_DIGITS.length])
    .join('')
}
