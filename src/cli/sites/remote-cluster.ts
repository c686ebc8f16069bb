/**
 * Creates the client for a remote cluster. It trusts only the members in contexts.yaml, and updates that list from
 * every status response.
 */

import { isIP } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import { mapTexts } from '../../core/base/redact.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import { clientOver, type DaemonClient } from '../../host/api/client.ts'
import { NoDaemonError } from '../../host/api/errors.ts'
import { type MemberAddress, memberAddressText, overHttps } from '../../host/api/remote/https-client.ts'
import { lookUpSite, RelayError } from '../../host/api/remote/relay-client.ts'
import type { ApiRequest } from '../../host/api/transport.ts'
import type { Variables } from '../../host/base/outbound/settings.ts'
import { withClusterOption } from '../framework/cluster-hints.ts'
import { type OperatorKey, readOperatorKey } from '../operator/operator-key.ts'
import { type ClusterContext, changeContexts } from './contexts-file.ts'
import { expandHome } from './contexts-path.ts'
import { parseMemberAddress, parseRendezvous, relayedAddresses, unnamedServers } from './member-address.ts'

export interface RemoteCluster {
  readonly name: string
  readonly client: DaemonClient
  readonly key: OperatorKey
}

const LAST_SEEN_SAVE_INTERVAL_MS = 60_000
/** Commands refresh the saved member list at this age, because a rendezvous connects only to known server IDs. */
const MEMBERS_REFRESH_AFTER_MS = 3_600_000

/** Returns a function that reads a cluster's key. It caches the keys, because generating a TLS certificate is slow. */
export function keyReader(env: Variables): (site: ClusterContext) => OperatorKey {
  const keys = new Map<string, OperatorKey>()
  return (site) => {
    const file = env.MUSTER_KEY_FILE || site.key
    const key = keys.get(file) ?? readOperatorKey(expandHome(file))
    keys.set(file, key)
    return key
  }
}

/**
 * Creates a client for a cluster in contexts.yaml. Changes to its members are saved to the file at `path`, if given.
 */
export function remoteClusterOf(
  name: string,
  site: ClusterContext,
  path: string | null,
  warn: (text: string) => void,
  outbound: Variables,
  key = keyReader(outbound)(site),
): RemoteCluster & { learnt(): ClusterContext } {
  let currentContext = site
  const configuredAddresses = site.addresses.map(parseMemberAddress)
  const rendezvous = (site.rendezvous ?? []).map(parseRendezvous)

  /** Returns the addresses to try. The cluster's virtual IP comes first, because it is assigned to a healthy server. */
  const addresses = (): readonly MemberAddress[] => [
    ...(currentContext.shared === null
      ? []
      : [{ ...parseMemberAddress(currentContext.shared), isReported: true } as const]),
    ...configuredAddresses,
    ...relayedAddresses(rendezvous, currentContext.members),
  ]

  /** The other servers, according to the last status that showed a leader. They are not saved. */
  let otherServers: readonly MemberAddress[] = []

  const lastReachedFirst = (candidates: readonly MemberAddress[]): MemberAddress[] =>
    candidates.toSorted((a, b) => Number(isLastReached(b)) - Number(isLastReached(a)))

  const transport = overHttps({
    name,
    credentials: key.credentials(),
    outbound,
    addresses: () => lastReachedFirst(addresses()),
    fallbackAddresses: () => lastReachedFirst([...addresses(), ...otherServers]),
    isMember: (id) => Object.hasOwn(currentContext.members, id),
    isServer: (id) => currentContext.members[id]?.server !== false,
    reached: (address) => {
      currentContext = { ...currentContext, reached: memberAddressText(address) }
    },
  })

  const refresh = async (signal: AbortSignal): Promise<void> => {
    const status = await clientOver(transport).status(signal)
    await updateContext(withStatus(currentContext, status, new Date()))
  }

  /**
   * Updates the member list before the first request. If the cluster was never reached and no saved member answers,
   * asks the rendezvous for the servers that have the cluster's token.
   */
  const learnMembers = async ({ route }: ApiRequest, signal: AbortSignal): Promise<void> => {
    if (rendezvous.length === 0) return
    const knowsMembers = Object.keys(site.members).length > 0
    if (site.site === undefined || (knowsMembers && site.seen !== null)) {
      const isFresh =
        route.path === '/v1/status' || Date.now() - Date.parse(site.seen ?? '') < MEMBERS_REFRESH_AFTER_MS
      return isFresh ? undefined : await refresh(signal)
    }

    try {
      if (knowsMembers) return await refresh(signal)
    } catch (error) {
      if (!(error instanceof NoDaemonError)) throw error
      if (error.cause instanceof RelayError && error.cause.answer?.kind === 'limit') throw error
    }

    const routes = rendezvous.map((relay) => ({ ...relay, outbound }))
    const servers = await lookUpSite(name, site.site, routes, await key.credentials())
    currentContext = { ...currentContext, members: unnamedServers(servers) }
    await refresh(signal)
    if (knowsMembers) {
      warn(
        `warning: no saved member of ${name} answers, so this computer now trusts these machines, which have its token: ${Object.keys(currentContext.members).join(', ')}`,
      )
    }
  }

  let membersLoaded: Promise<void> | null = null
  const client = clientOver({
    async open(request, signal) {
      membersLoaded ??= learnMembers(request, signal).catch((error: unknown) => {
        membersLoaded = null
        throw error
      })
      await membersLoaded
      return await transport.open(request, signal)
    },
  })
  const isLastReached = (address: MemberAddress): boolean =>
    memberAddressText(address) === currentContext.reached
  let savedContext = site

  const updateContext = async (updatedContext: ClusterContext): Promise<void> => {
    currentContext = updatedContext
    const hasChanged = !isDeepStrictEqual({ ...currentContext, seen: null }, { ...savedContext, seen: null })
    const isSeenOutdated =
      Date.parse(currentContext.seen ?? '') - (Date.parse(savedContext.seen ?? '') || 0) >
      LAST_SEEN_SAVE_INTERVAL_MS
    if (path === null || !(hasChanged || isSeenOutdated)) return
    savedContext = currentContext
    await saveLearnt(path, [{ name, before: site, after: () => currentContext }], warn, outbound)
  }

  const withHints = <T>(answer: T): T => mapTexts(answer, (text) => withClusterOption(text, name))

  /**
   * Fetches the cluster status. A member that reports no leader may be cut off from the other members, so in that case
   * the cluster's next known address is queried too.
   */
  const fetchStatus: DaemonClient['status'] = async (signal) => {
    let status = await client.status(signal)
    const isRelayed = addresses().find(isLastReached)?.relayTo !== undefined
    const candidates = [...addresses(), ...otherServers].filter(
      ({ relayTo }) => !isRelayed || relayTo !== undefined,
    )
    if (status.cluster.leader === null && candidates.length > 1) {
      const nextAddress = candidates[(candidates.findIndex(isLastReached) + 1) % candidates.length]
      currentContext = {
        ...currentContext,
        reached: nextAddress === undefined ? null : memberAddressText(nextAddress),
      }
      const otherStatus = await client.status(signal).catch(() => null)
      if (otherStatus !== null && otherStatus.cluster.leader !== null) status = otherStatus
    }

    if (status.cluster.leader !== null) otherServers = unlistedServers(status, configuredAddresses)
    await updateContext(withStatus(currentContext, status, new Date()))
    return withHints(status)
  }

  /** Sends a command. If the command changes the cluster's virtual IP, also saves the new address in contexts.yaml. */
  const sendCommand: DaemonClient['order'] = async (command, metadata) => {
    const answer = await client.order(command, metadata)
    if (answer.ok && command.verb === 'config' && !command.dryRun && command.settings.address !== undefined) {
      await updateContext(withShared(currentContext, command.settings.address))
    }
    return withHints(answer)
  }

  const health: DaemonClient['health'] = async (signal) => withHints(await client.health(signal))
  return {
    name,
    key,
    client: { ...client, status: fetchStatus, order: sendCommand, health },
    learnt: () => currentContext,
  }
}

/** Returns the servers' LAN addresses that the user has not listed, assuming that all members listen on the same port. */
function unlistedServers(
  { nodes }: StatusDocument,
  listedAddresses: readonly MemberAddress[],
): MemberAddress[] {
  const port = listedAddresses[0]?.port
  if (port === undefined) return []
  return nodes
    .filter(({ role }) => role === 'server')
    .flatMap(({ lanAddress }) => lanAddress ?? [])
    .filter((host) => isIP(host) !== 0 && listedAddresses.every((address) => address.host !== host))
    .map((host) => ({ host, port, isReported: true }))
}

export interface LearntContext {
  readonly name: string
  readonly before: ClusterContext
  /** Called while contexts.yaml is locked, because concurrent saves get the lock in any order. */
  readonly after: () => ClusterContext
}

/** Compares clusters by their members, because network names need not be unique. A new context has only the name. */
export function isSameCluster(saved: ClusterContext, otherContext: ClusterContext): boolean {
  const ids = Object.keys(saved.members)
  if (ids.length === 0) return saved.network === null || saved.network === otherContext.network
  return ids.some((id) => Object.hasOwn(otherContext.members, id))
}

/**
 * Saves the clusters' latest members and addresses. A read-only contexts.yaml does not make the command fail. With
 * MUSTER_KEY_FILE the file is shared, for example through Git, and stays unchanged.
 */
export async function saveLearnt(
  path: string,
  updates: readonly LearntContext[],
  warn: (text: string) => void,
  env: Variables = {},
): Promise<void> {
  const warnUnsaved = (reason: string): void => {
    for (const { name, before } of updates) {
      if (before.site !== undefined && before.seen === null) {
        warn(
          `warning: ${path} ${reason}, so this computer keeps trusting any machine with the token of ${name}`,
        )
      }
    }
  }

  if (env.MUSTER_KEY_FILE) return warnUnsaved('is not updated while MUSTER_KEY_FILE is set')
  await changeContexts(path, ({ all: contexts }) => ({
    sites: new Map(
      updates.flatMap(({ name, before, after }) => {
        const saved = contexts.get(name)
        // The user may have pointed the name at another cluster while this command ran.
        const isSame = saved && (isSameCluster(saved, before) || isSameCluster(saved, after()))
        return isSame ? [[name, discoveredFields(after())]] : []
      }),
    ),
  })).catch(() => warnUnsaved('cannot be written'))
}

/** Returns the fields of a contexts.yaml entry that muster learns from the cluster, and that users do not set. */
const discoveredFields = ({ shared, members, reached, seen }: ClusterContext): Partial<ClusterContext> => ({
  shared,
  members,
  reached,
  seen,
})

/**
 * Updates a contexts.yaml entry from a status response. If the responding machine is not in a cluster, only the
 * last-seen time is updated.
 */
export function withStatus(
  site: ClusterContext,
  { nodes, cluster }: StatusDocument,
  now: Date,
): ClusterContext {
  const members = nodes.filter(({ role }) => role !== 'pending')
  const memberEntries = members.map(
    ({ id, name, role }) => [id, { name, server: role === 'server' }] as const,
  )
  const seen = now.toISOString()
  // If the last used address has the form "SERVER-ID via RENDEZVOUS", replace the ID with the server's name.
  const reached =
    site.reached?.replace(/^\w+(?= via )/, (id) => members.find((member) => member.id === id)?.name ?? id) ??
    null

  return cluster.id === null || memberEntries.length === 0
    ? { ...site, seen }
    : {
        ...withShared(site, cluster.address?.address ?? null),
        seen,
        reached,
        members: Object.fromEntries(memberEntries),
      }
}

/**
 * Updates the virtual IP in a contexts.yaml entry. `address` is null if the cluster has no virtual IP, or runs a muster
 * release that does not report the virtual IP.
 */
function withShared(site: ClusterContext, address: string | null): ClusterContext {
  const isSharedAddress = (savedAddress: string): boolean => parseMemberAddress(savedAddress).host === address
  if (
    address === null ||
    isIP(address) === 0 ||
    site.addresses.length === 0 ||
    site.addresses.some(isSharedAddress)
  ) {
    return { ...site, shared: null }
  }
  if (site.shared !== null && isSharedAddress(site.shared)) return site

  // Use the port of a known member for the virtual IP too, assuming that all members listen on the same port.
  const directAddress = site.reached?.includes(' via ') ? site.addresses[0] : site.reached
  const { port } = parseMemberAddress(directAddress ?? address)
  return { ...site, shared: memberAddressText({ host: address, port }) }
}
