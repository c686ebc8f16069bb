/**
 * Manages the secrets from which the cluster's tokens are derived (rules 9 and 10 of docs/protocol.md). The plan
 * contains the server secret, encrypted for each server. Agents fetch a derived secret from a server, and store it
 * encrypted. After a rotation the previous secret is kept too, because nodes switch one at a time.
 *
 * `generation` and `agentGeneration` count the token rotations. They are unrelated to the cluster generation (`era`).
 */

import { hkdf } from '@noble/hashes/hkdf.js'
import { sha256 } from '@noble/hashes/sha2.js'
import { utf8ToBytes } from '@noble/hashes/utils.js'
import type { Millis, NodeId } from '../base/ids.ts'
import { Secret } from '../base/secret.ts'
import { isKubernetes } from '../base/settings.ts'
import {
  type Deadline,
  deadlineAfter,
  deriveSecret,
  log,
  logRejectedMessage,
  persist,
  type Step,
  send,
} from '../base/step.ts'
import { SECRET_RETRY_INTERVAL_MS } from '../base/timing.ts'
import { connectedServer, isMember, planOf } from '../consensus/voters.ts'
import type { Member, SealedSecret } from '../plan/genesis.ts'
import { isServer, memberOf, type Plan } from '../plan/plan.ts'
import { SEALED_NAMES, type ServerSecrets, sealedContext } from '../plan/sealed-settings.ts'
import type { MessageOf } from '../protocol.ts'
import type { NodeState } from '../state.ts'
import type { SecretsState } from './state.ts'

export const initialSecretsState = (now: Millis): SecretsState => ({ nextRequestAt: now, serverCursor: 0 })

const serversContext = (state: NodeState): string => `servers ${state.settings.networkId}`

const agentsContext = (state: NodeState, generation: number): string =>
  `agents ${state.settings.networkId} ${generation}`

export interface Secrets {
  readonly current: Uint8Array
  /** The secret from before the last rotation, or null if there has been no rotation. */
  readonly former: Uint8Array | null
}

const SECRET_BYTES = 32

const packSecrets = ({ current, former }: Secrets): Uint8Array =>
  Uint8Array.from([...current, ...(former ?? [])])

function unpackSecrets(bytes: Uint8Array | null): Secrets | null {
  if (bytes === null || (bytes.length !== SECRET_BYTES && bytes.length !== 2 * SECRET_BYTES)) return null
  const former = bytes.length > SECRET_BYTES ? bytes.slice(SECRET_BYTES) : null
  return { current: bytes.slice(0, SECRET_BYTES), former }
}

export function unsealServerSecrets(step: Step, plan: Plan): Secrets | null {
  const { state, crypto } = step
  const sealed = plan.secrets.find(({ node }) => node === state.id)?.sealed
  return sealed === undefined ? null : unpackSecrets(crypto.open(serversContext(state), sealed))
}

/** Encrypts the servers' secret and the sealed settings for a member that is about to be promoted. */
export function sealServerSecret(step: Step, plan: Plan, member: Member): ServerSecrets | null {
  const secrets = unsealServerSecrets(step, plan)
  if (secrets === null) return null

  const sealed = sealForMember(step, member, secrets)
  const copies = sealSettingsForMember(step, plan, member)
  return Object.keys(copies).length === 0 ? sealed : { ...sealed, copies }
}

function sealSettingsForMember(step: Step, plan: Plan, member: Member): NonNullable<ServerSecrets['copies']> {
  const { crypto, state } = step
  const localCopies = plan.secrets.find(({ node }) => node === state.id)?.copies
  const copies: ServerSecrets['copies'] = {}

  for (const name of SEALED_NAMES) {
    const copy = localCopies?.[name]
    if (copy === undefined) continue

    const context = sealedContext(name, copy.id)
    // An unreadable setting is passed on as empty, because it must not block the replacement of a server.
    const value = crypto.open(context, copy.sealed) ?? new Uint8Array()
    const entropy = deriveSecret(step, `${name} ${member.id}`)
    copies[name] = { id: copy.id, sealed: crypto.seal(member.sealKey, context, value, entropy) }
  }
  return copies
}

function sealForMember(step: Step, { id, sealKey }: Member, secrets: Secrets): SealedSecret {
  const { crypto, state } = step
  const entropy = deriveSecret(step, `servers ${id}`)
  return { node: id, sealed: crypto.seal(sealKey, serversContext(state), packSecrets(secrets), entropy) }
}

export function rotatedSecrets(step: Step, plan: Plan): SealedSecret[] | null {
  const secrets = unsealServerSecrets(step, plan)
  if (secrets === null) return null

  const nextSecrets: Secrets = { current: deriveSecret(step, 'servers'), former: secrets.current }
  return plan.members
    .filter(({ role }) => role === 'server')
    .map((member) => sealForMember(step, member, nextSecrets))
}

/** Derives the agent secret. It reveals neither the server secret nor the agent secret of another rotation. */
export const agentSecretFrom = (serverSecret: Uint8Array, generation: number): Uint8Array =>
  hkdf(sha256, serverSecret, undefined, utf8ToBytes(`muster agents ${generation}`), SECRET_BYTES)

/** Derives the agents' current secret, and their secret before the last token rotation, from the servers' secrets. */
function agentSecretsFrom({ current, former }: Secrets, generation: number): Secrets {
  return {
    current: agentSecretFrom(current, generation),
    former: generation === 0 ? null : agentSecretFrom(former ?? current, generation - 1),
  }
}

/** Returns the agent secrets known to this node. `current` is null until an agent has fetched the newest one. */
export function unsealAgentSecrets(
  step: Step,
  plan: Plan,
): { readonly current: Uint8Array | null; readonly former: Uint8Array | null } {
  const { state, crypto } = step
  const { agentGeneration } = plan
  if (isServer(plan, state.id)) {
    const secrets = unsealServerSecrets(step, plan)
    return secrets === null ? NO_SECRETS : agentSecretsFrom(secrets, agentGeneration)
  }

  const stored = state.durable.agentSecret
  if (stored === null) return NO_SECRETS

  const secrets = unpackSecrets(crypto.open(agentsContext(state, stored.generation), stored.sealed))
  if (secrets === null || stored.generation === agentGeneration) return secrets ?? NO_SECRETS
  // A secret that is one rotation behind is still useful as the former secret.
  return stored.generation + 1 === agentGeneration ? { current: null, former: secrets.current } : NO_SECRETS
}

const NO_SECRETS = { current: null, former: null } as const

/** Derives the secret of the rotated network token. Returns null if it is unknown or there was no rotation. */
function unsealNetworkSecret(step: Step, plan: Plan): Uint8Array | null {
  const { current } = plan.agentGeneration === 0 ? NO_SECRETS : unsealAgentSecrets(step, plan)
  if (current === null) return null
  return hkdf(sha256, current, undefined, utf8ToBytes('muster network token'), SECRET_BYTES)
}

/**
 * Makes the daemon switch to the new network token after a token rotation. This also runs on a node that has stopped
 * taking part in the cluster, which would otherwise keep accepting the old token.
 */
export function passNetworkSecret(step: Step): void {
  const { state } = step
  const plan = planOf(state)
  const genesis = state.genesisId
  if (plan === null || genesis === null || plan.agentGeneration === 0) return

  const generation = plan.agentGeneration
  const isKnown = hasNewestSecret(state, plan)
  const rotationKey = `${plan.era} ${generation} ${isKnown}`
  if (state.lastSpecs.network === rotationKey) return

  state.lastSpecs.network = rotationKey
  const secret = isKnown ? unsealNetworkSecret(step, plan) : null
  const wrappedSecret = secret === null ? null : new Secret(secret)
  step.effects.push({ kind: 'network-secret', generation, genesis, secret: wrappedSecret })
}

function hasNewestSecret(state: NodeState, plan: Plan): boolean {
  if (isServer(plan, state.id)) return plan.secrets.some(({ node }) => node === state.id)
  return state.durable.agentSecret?.generation === plan.agentGeneration
}

export function isMissingAgentSecret(state: NodeState): boolean {
  const plan = planOf(state)
  if (plan === null || state.blocked !== null) return false
  // An agent needs a secret from the servers only to join Kubernetes, or to derive the new network token after a token
  // rotation. Return false if the cluster runs no Kubernetes and its token was never rotated.
  if (!isKubernetes(plan.settings.distribution) && plan.agentGeneration === 0) return false
  if (!isMember(state) || isServer(plan, state.id)) return false
  return !hasNewestSecret(state, plan)
}

export function tickSecrets(step: Step): void {
  const { state, now } = step
  const plan = planOf(state)
  const { secrets } = state
  if (plan === null || !isMissingAgentSecret(state) || now < secrets.nextRequestAt) return

  secrets.nextRequestAt = deadlineAfter(step, SECRET_RETRY_INTERVAL_MS)
  const server = connectedServer(state, secrets.serverCursor)
  secrets.serverCursor += 1

  if (server === undefined) return
  send(step, server, { kind: 'secret.ask', era: plan.era, generation: plan.agentGeneration })
}

export function handleSecretRequest(step: Step, from: NodeId, message: MessageOf<'secret.ask'>): void {
  const { state, crypto } = step
  const plan = planOf(state)
  if (plan === null || message.era !== plan.era || state.blocked !== null) return

  const member = memberOf(plan, from)
  const secrets = unsealServerSecrets(step, plan)
  if (member === undefined || secrets === null || message.generation !== plan.agentGeneration) {
    log(step, 'debug', 'secret.refused', { to: from, member: member !== undefined })
    return
  }

  const { generation } = message
  const sealed = crypto.seal(
    member.sealKey,
    agentsContext(state, generation),
    packSecrets(agentSecretsFrom(secrets, generation)),
    deriveSecret(step, `agents ${from}`),
  )
  send(step, from, { kind: 'secret', era: plan.era, generation, sealed })
}

export function handleSecret(step: Step, from: NodeId, message: MessageOf<'secret'>): void {
  const { state, crypto } = step
  const plan = planOf(state)
  const { era: generationId, generation, sealed } = message
  if (
    plan === null ||
    generationId !== plan.era ||
    generation !== plan.agentGeneration ||
    !isMissingAgentSecret(state)
  ) {
    return
  }

  const isReadable = unpackSecrets(crypto.open(agentsContext(state, generation), sealed)) !== null
  if (!plan.voters.includes(from) || !isReadable) {
    logRejectedMessage(step, from, 'secret', 'not a server’s, or not sealed to this node')
    return
  }

  persist(step, { agentSecret: { era: generationId, generation, sealed } })
  log(step, 'info', 'secret.received', { from, generation })
}

export const secretDeadlines = (state: NodeState): Deadline[] =>
  isMissingAgentSecret(state)
    ? [{ at: state.secrets.nextRequestAt, why: 'asking for the agents’ secret' }]
    : []
