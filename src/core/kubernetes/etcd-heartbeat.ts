/**
 * etcd's heartbeat interval: by etcd's guide about the longest round trip between two servers. If the
 * distribution's default is too short, the plan has it: for k3s and k0s as an environment variable, for plain
 * etcd in `operators`, as a key that nobody has. Older releases could not read another setting.
 */
import { type NodeId, nodeId } from '../base/ids.ts'
import type { ClusterSettings, DistributionKind } from '../base/settings.ts'
import type { KubernetesSettings } from './settings.ts'

/**
 * For muster's own etcd. A new single member waits one random election timeout before it leads: 0.3–2.8 s
 * here, 0.5–5.5 s with k3s' 500 ms.
 */
export const ETCD_HEARTBEAT_MS = 250

/** k3s: pkg/etcd/etcd.go; k0s leaves etcd its own. */
const OWN_MS = { k0s: 100, etcd: ETCD_HEARTBEAT_MS, k3s: 500 } as const

/**
 * Few, because a change restarts servers. The last is enough for round trips of 1.5 s, more than any
 * satellite link has.
 */
const SLOWER_MS: readonly number[] = [250, 500, 1_000]

/** Missed ones until etcd elects another leader. */
export const ELECTION_HEARTBEATS = 10

const VARIABLE = 'MUSTER_ETCD_HEARTBEAT'
const WORD = 'etcd-heartbeat:'

/** Shortest first. */
export const heartbeatsOf = (kind: DistributionKind): readonly number[] =>
  kind === 'none' ? [] : [OWN_MS[kind], ...SLOWER_MS.filter((ms) => ms > OWN_MS[kind])]

/**
 * Grows as soon as round trips exceed it, and shrinks only below half of the shorter one: a route that
 * changes now and then restarts nobody.
 */
export function heartbeatFor(kind: DistributionKind, longestMs: number, currentMs: number): number {
  const steps = heartbeatsOf(kind)
  const fitting = (ms: number): number => steps.find((step) => step >= ms) ?? steps.at(-1) ?? currentMs
  return Math.max(fitting(longestMs), Math.min(currentMs, fitting(2 * longestMs)))
}

const known = (text: string | undefined): number | null => {
  const ms = Number(text)
  return SLOWER_MS.includes(ms) ? ms : null
}

/** Null for the default. */
export const kubernetesHeartbeat = ({ server }: KubernetesSettings): number | null =>
  known(server.env[VARIABLE])

const isWord = (operator: string): boolean => operator.startsWith(WORD)

export const plainEtcdHeartbeat = ({ operators }: Pick<ClusterSettings, 'operators'>): number | null =>
  known(operators.find(isWord)?.slice(WORD.length))

export const heartbeatIn = (settings: ClusterSettings): number | null =>
  (settings.k3s === null ? plainEtcdHeartbeat(settings) : kubernetesHeartbeat(settings.k3s)) ??
  heartbeatsOf(settings.distribution)[0] ??
  null

/** Also if a person replaced all arguments. */
export const isHeartbeatByPerson = ({ server: { args, env, replaceArgs } }: KubernetesSettings): boolean =>
  replaceArgs ||
  'ETCD_HEARTBEAT_INTERVAL' in env ||
  'ETCD_ELECTION_TIMEOUT' in env ||
  args.some((word) => /(^|=|-)(heartbeat-interval|election-timeout)=/.test(word))

interface Paced {
  readonly k3s?: KubernetesSettings | null | undefined
  readonly operators?: readonly NodeId[] | undefined
}

/** A person's own heartbeat wins. The default is left out. */
export function withHeartbeat<T extends Paced>(settings: T, kind: DistributionKind, ms: number | null): T {
  const text = ms === null || ms === heartbeatsOf(kind)[0] ? undefined : String(ms)
  const { k3s, operators } = settings
  if (k3s != null) {
    const { [VARIABLE]: before, ...env } = k3s.server.env
    const after = isHeartbeatByPerson(k3s) ? undefined : text
    if (after === before) return settings
    const variables = after === undefined ? env : { ...env, [VARIABLE]: after }
    return { ...settings, k3s: { ...k3s, server: { ...k3s.server, env: variables } } }
  }
  if (kind !== 'etcd' || operators === undefined) return settings
  const word = text === undefined ? [] : [nodeId(`${WORD}${text}`)]
  if (operators.find(isWord) === word[0]) return settings
  return { ...settings, operators: [...operators.filter((operator) => !isWord(operator)), ...word] }
}

/** As people wrote them. */
export const withoutHeartbeat = (settings: ClusterSettings): ClusterSettings =>
  withHeartbeat(settings, settings.distribution, null)
