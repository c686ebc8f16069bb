/**
 * Creates a context (an entry in contexts.yaml) for the cluster that forms while the user runs `muster image serve`.
 * Network boot is not encrypted, so someone on the network may get the token and impersonate the cluster. A machine is
 * therefore trusted automatically only if it has the MAC address of a machine that this run installed, and only if the
 * context has no trusted members yet. Otherwise the user is shown the command that adds the context manually.
 *
 * An image with `remote.rendezvous` is the exception: its context trusts the token until the machines are known.
 */
import { globSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import type { NodeConfig } from '../../config.ts'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { shellQuotedIfNeeded } from '../../core/base/shell-quoted.ts'
import { deriveKeys } from '../../core/base/token.ts'
import { formatMemberAddress } from '../../host/api/remote/https-client.ts'
import { deriveSiteId } from '../../host/api/remote/site-key.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { ClusterOnDisk, ConnectedMember } from '../../tools/pxe/serve.ts'
import { CliError } from '../framework/errors.ts'
import { readOperatorKey } from '../operator/operator-key.ts'
import { type ClusterContext, RENDEZVOUS_MAX, readContexts } from '../sites/contexts-file.ts'
import { expandHome } from '../sites/contexts-path.ts'
import { changeUserContexts, type InvokingUser } from '../sites/invoking-user.ts'

/** The remote access settings in a disk image. */
export interface ClusterAccess extends ClusterOnDisk {
  /** The public operator keys and read-only keys. */
  readonly keys: readonly NodeId[]
  /** The port of the remote API, or 0 if the machines accept no direct connections to it. */
  readonly port: number
  /** The addresses of the rendezvous servers that relay remote API connections (`remote.rendezvous`). */
  readonly rendezvous: readonly string[]
}

export const buildRemoteAccess = ({ token, settings: { cluster }, remote }: NodeConfig): ClusterAccess => ({
  token,
  address: cluster.address ?? null,
  keys: [...cluster.operators, ...(cluster.readers ?? [])],
  port: remote.port,
  rendezvous: remote.rendezvous.map(formatMemberAddress),
})

/**
 * How many cluster members are saved in a new contexts.yaml entry. The CLI learns the other members when it connects.
 */
const FIRST_MEMBERS_MAX = 3

export class FirstContext {
  readonly #user: InvokingUser
  readonly #cluster: ClusterAccess
  readonly #seenMembers = new Map<NodeId, ConnectedMember>()
  /** The cluster members that this run of `muster image serve` has saved as trusted machines in contexts.yaml. */
  readonly #trustedMembers = new Map<NodeId, ConnectedMember>()
  readonly #writes = new SerialQueue()
  #writeError: unknown = null

  constructor(user: InvokingUser, cluster: ClusterAccess) {
    this.#user = user
    this.#cluster = cluster
  }

  /** Saves the context at once if the image uses a rendezvous, because the cluster may form later at another site. */
  start(): Promise<string | null> {
    return this.#writes
      .run(() => saveRelayedContext(this.#user, this.#cluster))
      .catch(
        (error: unknown) =>
          `${this.#cluster.token.network} could not be added to your clusters: ${errorText(error)}`,
      )
  }

  onMemberSeen(member: ConnectedMember): void {
    this.#seenMembers.set(member.id, member)
    void this.#writes.run(() =>
      this.#trustMember(member)
        .then(() => this.#stopTrustingToken())
        .catch((error: unknown) => {
          this.#writeError = error
        }),
    )
  }

  /** Returns instructions for connecting to the cluster, or nothing if no member has been seen. */
  async connectionAdvice(): Promise<readonly string[]> {
    await this.#writes.idle()
    const { token, keys, port, rendezvous } = this.#cluster
    const name = token.network

    if (this.#seenMembers.size === 0) return []
    if ((port === 0 && rendezvous.length === 0) || keys.length === 0) {
      return [
        `${name} cannot be reached from here: its image lacks \`remote\` or \`operators\` (docs/remote-access.md)`,
      ]
    }

    try {
      if (this.#writeError !== null) throw this.#writeError
      return this.#adviceFor(name)
    } catch (error) {
      return [`${name} could not be added to your clusters: ${errorText(error)}`, ...this.#manualSteps(null)]
    }
  }

  #adviceFor(name: string): readonly string[] {
    const site = this.#readSavedContext()
    const trustedIds = Object.keys(site?.members ?? {})
    if ([...this.#seenMembers.keys()].some((id) => trustedIds.includes(id))) {
      return [`You can reach it now, without sudo: muster --cluster ${name} status`]
    }

    const key = this.#findOperatorKey()
    const trustsOthers = trustedIds.length > 0
    return [notTrustedReason(name, trustsOthers, key !== null), ...this.#manualSteps(key, trustsOthers)]
  }

  #manualSteps(key: string | null, shouldReplace = false): readonly string[] {
    const seenMembers = [...this.#seenMembers.values()]
    const installedMembers = seenMembers.filter(({ isInstalledHere }) => isInstalledHere)
    const members = (installedMembers.length > 0 ? installedMembers : seenMembers).slice(0, FIRST_MEMBERS_MAX)

    const commandArgs = [
      ...[
        'muster context add',
        this.#cluster.token.network,
        ...members.flatMap(({ ip }) => this.#apiAddressesOf(ip)),
      ],
      ...this.#cluster.rendezvous.map(
        (rendezvousAddress) => `--rendezvous ${shellQuotedIfNeeded(rendezvousAddress)}`,
      ),
      ...['--key', shellQuotedIfNeeded(key ?? 'YOUR-KEY.pem'), ...members.map(({ id }) => `--member ${id}`)],
      ...(shouldReplace ? ['--replace'] : []),
    ]
    return ['If the machines’ screens show these IDs, type this without sudo:', commandArgs.join(' ')]
  }

  /** Saves a new or changed member in contexts.yaml, if this run installed it and the user has an authorized key. */
  async #trustMember(member: ConnectedMember): Promise<void> {
    const { token, address, port, rendezvous } = this.#cluster
    const previous = this.#trustedMembers.get(member.id)
    const isChanged = previous?.ip !== member.ip || previous.role !== member.role

    // Save every server if the cluster uses a rendezvous, because the CLI can connect only to server IDs that it knows.
    const isRelayed = rendezvous.length > 0 && member.role === 'server'
    const isFull =
      !isRelayed && this.#trustedMembers.size >= FIRST_MEMBERS_MAX && !this.#trustedMembers.has(member.id)
    const key =
      member.isInstalledHere && isChanged && !isFull && (port !== 0 || isRelayed)
        ? this.#findOperatorKey()
        : null
    if (key === null) return

    await changeUserContexts(this.#user, ({ byName: savedContexts }) => {
      const site = savedContexts.get(token.network)
      const trustedIds = Object.keys(site?.members ?? {})
      // Leave the context alone if it has trusted members, and this run has saved none of them.
      if (trustedIds.length > 0 && ![...this.#trustedMembers.keys()].some((id) => trustedIds.includes(id))) {
        return {}
      }

      this.#trustedMembers.set(member.id, member)
      const savedAddresses = site?.addresses ?? (address === null ? [] : this.#apiAddressesOf(address))
      const update: Partial<ClusterContext> = {
        addresses: [...new Set([...savedAddresses, ...this.#apiAddressesOf(member.ip)])],
        ...(rendezvous.length > 0 && { rendezvous: [...rendezvous] }),
        key,
        network: token.network,
        members: { ...site?.members, [member.id]: { name: member.name, server: member.role === 'server' } },
        shared: site?.shared ?? null,
      }
      return { sites: new Map([[token.network, update]]) }
    })
  }

  /**
   * Sets `seen` in contexts.yaml once the whole cluster or a second server has joined. Until then, the CLI trusts any
   * machine with the token if no saved member answers, because the only saved server may have failed.
   */
  async #stopTrustingToken(): Promise<void> {
    const { token, rendezvous } = this.#cluster
    const installedMembers = [...this.#seenMembers.values()].filter(({ isInstalledHere }) => isInstalledHere)
    const isComplete =
      installedMembers.filter(({ role }) => role === 'server').length > 1 ||
      installedMembers.length >= (token.expect ?? Number.POSITIVE_INFINITY)
    if (
      rendezvous.length === 0 ||
      this.#trustedMembers.size === 0 ||
      !isComplete ||
      this.#readSavedContext()?.seen !== null
    ) {
      return
    }

    const seen = new Date().toISOString()
    await changeUserContexts(this.#user, () => ({ sites: new Map([[token.network, { seen }]]) }))
  }

  #apiAddressesOf = (host: string): string[] =>
    this.#cluster.port === 0 ? [] : [formatMemberAddress({ host, port: this.#cluster.port })]

  /** Reads this cluster's entry in contexts.yaml. Throws if the file or the entry is invalid. */
  #readSavedContext(): ClusterContext | undefined {
    const { byName: savedContexts, invalidEntries } = readContexts(this.#user.contextsPath)
    const entryError = invalidEntries.get(this.#cluster.token.network)
    if (entryError !== undefined) throw entryError
    return savedContexts.get(this.#cluster.token.network)
  }

  #findOperatorKey = (): string | null => findKey(this.#user, this.#readSavedContext(), this.#cluster.keys)
}

/** Explains why the machines that were just seen have not been saved as trusted members. */
function notTrustedReason(name: string, trustsOthers: boolean, hasKey: boolean): string {
  if (trustsOthers) {
    return `Your context ${name} trusts other machines than the ones just seen, so it was not changed.`
  }
  if (!hasKey) return 'This computer has none of the operator keys that the image authorizes.'
  return 'These machines were not installed by this run, so they are not trusted automatically.'
}

/**
 * Adds the image's cluster to the user's contexts.yaml, so that `muster --cluster NAME` reaches the machines through
 * their rendezvous server. Returns a note for the user.
 * @param keyFile the key that `muster image build` added to the image, if any
 */
export async function saveRelayedContext(
  user: InvokingUser,
  { token, address, keys, port, rendezvous }: ClusterAccess,
  keyFile?: string,
): Promise<string | null> {
  const { network } = token
  if (rendezvous.length === 0 || (keys.length === 0 && keyFile === undefined)) return null

  const { byName: savedContexts, invalidEntries } = readContexts(user.contextsPath)
  if (invalidEntries.has(network)) throw invalidEntries.get(network)
  const savedContext = savedContexts.get(network)

  const saveContext = (site: Partial<ClusterContext>) =>
    changeUserContexts(user, () => ({ sites: new Map([[network, site]]) }))

  if (Object.keys(savedContext?.members ?? {}).length > 0) {
    // Keep the saved rendezvous addresses too, because the cluster uses them until it is upgraded to the new image.
    await saveContext({
      rendezvous: [...new Set([...(savedContext?.rendezvous ?? []), ...rendezvous])].slice(-RENDEZVOUS_MAX),
    })
    return `Your context ${network} keeps trusting its current machines. If this image is for a new cluster, run \`muster context remove ${network}\`, and repeat this command.`
  }

  const key = keyFile ?? findKey(user, savedContext, keys)
  const siteId = deriveSiteId(deriveKeys(token).psk.reveal())
  if (key === null) {
    return `None of the image’s operator keys is next to ${user.contextsPath}. To reach the site, add this under \`contexts:\` in that file: ${network}: {key: YOUR-KEY.pem, rendezvous: ${JSON.stringify(rendezvous)}, site: ${siteId}}`
  }

  const addresses = address && port !== 0 ? [formatMemberAddress({ host: address, port })] : []
  await saveContext({
    ...(savedContext === undefined && { addresses }),
    rendezvous: [...rendezvous],
    site: siteId,
    key,
    network,
  })
  const replacementNote =
    savedContext?.site && savedContext.site !== siteId
      ? `, and replaces an entry for another token (site: ${savedContext.site})`
      : ''
  return `${network} is now in ${user.contextsPath}${replacementNote}. Once the machines run, try \`muster --cluster ${network} status\`.`
}

/**
 * Returns the path of the user's private key for one of `keys`, or null. Searches the key files that contexts.yaml
 * names, and the *.pem files in the directory of contexts.yaml.
 */
function findKey(
  { contextsPath, sudoAccount }: InvokingUser,
  clusterContext: ClusterContext | undefined,
  keys: readonly NodeId[],
): string | null {
  const directory = dirname(resolve(contextsPath))
  const listedKeyFiles = [clusterContext, ...readContexts(contextsPath).byName.values()].flatMap(
    (site) => site?.key ?? [],
  )
  const siblingKeyFiles = globSync('*.pem', { cwd: directory }).map((file) => join(directory, file))

  const isAuthorized = (file: string): boolean => {
    try {
      return keys.includes(readOperatorKey(expandHome(file, sudoAccount?.home)).operator)
    } catch (error) {
      if (error instanceof CliError) return false
      throw error
    }
  }

  return [...listedKeyFiles, ...siblingKeyFiles].find(isAuthorized) ?? null
}
