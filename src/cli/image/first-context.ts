/**
 * Creates a context (an entry in contexts.yaml) for the cluster that forms while the user runs `muster image serve`.
 * While the image is served, anyone on the network can read its token and impersonate the cluster. A machine is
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
import { shellWord } from '../../core/base/shell-quoted.ts'
import { deriveKeys } from '../../core/base/token.ts'
import { memberAddressText } from '../../host/api/remote/https-client.ts'
import { siteIdOf } from '../../host/api/remote/site-key.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { ClusterOnDisk, ConnectedMember } from '../../tools/pxe/serve.ts'
import { CliError } from '../framework/errors.ts'
import { readOperatorKey } from '../operator/operator-key.ts'
import { type ClusterContext, RENDEZVOUS_MAX, readContexts } from '../sites/contexts-file.ts'
import { expandHome } from '../sites/contexts-path.ts'
import { changeContextsOf, type Person } from '../sites/person.ts'

/** The remote access settings in a disk image. */
export interface ClusterAccess extends ClusterOnDisk {
  /** The public operator keys and read-only keys. */
  readonly keys: readonly NodeId[]
  /** The port of the remote API, or 0 if the machines accept no direct connections to it. */
  readonly port: number
  /** The addresses of the rendezvous servers that relay remote API connections (`remote.rendezvous`). */
  readonly rendezvous: readonly string[]
}

export const accessOf = ({ token, settings: { cluster }, remote }: NodeConfig): ClusterAccess => ({
  token,
  address: cluster.address ?? null,
  keys: [...cluster.operators, ...(cluster.readers ?? [])],
  port: remote.port,
  rendezvous: remote.rendezvous.map(memberAddressText),
})

/**
 * How many cluster members are saved in a new contexts.yaml entry. The CLI learns the other members when it connects.
 */
const FIRST_MEMBERS_MAX = 3

export class FirstContext {
  readonly #person: Person
  readonly #cluster: ClusterAccess
  readonly #heard = new Map<NodeId, ConnectedMember>()
  /** The cluster members that this run of `muster image serve` has saved as trusted machines in contexts.yaml. */
  readonly #trusted = new Map<NodeId, ConnectedMember>()
  readonly #writes = new SerialQueue()
  #failure: unknown = null

  constructor(person: Person, cluster: ClusterAccess) {
    this.#person = person
    this.#cluster = cluster
  }

  /** Saves the context at once if the image uses a rendezvous, because the cluster may form later at another site. */
  start(): Promise<string | null> {
    return this.#writes
      .run(() => saveRelayedContext(this.#person, this.#cluster))
      .catch(
        (error: unknown) =>
          `${this.#cluster.token.network} could not be added to your clusters: ${errorText(error)}`,
      )
  }

  hear(member: ConnectedMember): void {
    this.#heard.set(member.id, member)
    void this.#writes.run(() =>
      this.#trust(member)
        .then(() => this.#stopTrustingToken())
        .catch((error: unknown) => {
          this.#failure = error
        }),
    )
  }

  /** Returns instructions for connecting to the cluster, or nothing if no member has been seen. */
  async advice(): Promise<readonly string[]> {
    await this.#writes.idle()
    const { token, keys, port, rendezvous } = this.#cluster
    const name = token.network
    if (this.#heard.size === 0) return []
    if ((port === 0 && rendezvous.length === 0) || keys.length === 0) {
      return [
        `${name} cannot be reached from here: its image lacks \`remote\` or \`operators\` (docs/remote-access.md)`,
      ]
    }
    try {
      if (this.#failure !== null) throw this.#failure
      return this.#adviceFor(name)
    } catch (error) {
      return [`${name} could not be added to your clusters: ${errorText(error)}`, ...this.#manualSteps(null)]
    }
  }

  #adviceFor(name: string): readonly string[] {
    const site = this.#site()
    const known = Object.keys(site?.members ?? {})
    if ([...this.#heard.keys()].some((id) => known.includes(id))) {
      return [`You can reach it now, without sudo: muster --cluster ${name} status`]
    }
    const key = this.#key()
    const why =
      known.length > 0
        ? `Your context ${name} trusts other machines than the ones just seen, so it was not changed.`
        : key === null
          ? 'This computer has none of the operator keys that the image authorizes.'
          : 'These machines were not installed by this run, so they are not trusted automatically.'
    return [why, ...this.#manualSteps(key, known.length > 0)]
  }

  #manualSteps(key: string | null, replaces = false): readonly string[] {
    const all = [...this.#heard.values()]
    const own = all.filter(({ isInstalledHere }) => isInstalledHere)
    const members = (own.length > 0 ? own : all).slice(0, FIRST_MEMBERS_MAX)
    const words = [
      ...['muster context add', this.#cluster.token.network, ...members.flatMap(({ ip }) => this.#at(ip))],
      ...this.#cluster.rendezvous.map((at) => `--rendezvous ${shellWord(at)}`),
      ...['--key', shellWord(key ?? 'YOUR-KEY.pem'), ...members.map(({ id }) => `--member ${id}`)],
      ...(replaces ? ['--replace'] : []),
    ]
    return ['If the machines’ screens show these IDs, type this without sudo:', words.join(' ')]
  }

  async #trust(member: ConnectedMember): Promise<void> {
    const { token, address, port, rendezvous } = this.#cluster
    const before = this.#trusted.get(member.id)
    const isChanged = before?.ip !== member.ip || before.role !== member.role
    // Save every server if the cluster uses a rendezvous, because the CLI can connect only to server IDs that it knows.
    const isRelayed = rendezvous.length > 0 && member.role === 'server'
    const isFull = !isRelayed && this.#trusted.size >= FIRST_MEMBERS_MAX && !this.#trusted.has(member.id)
    const key =
      member.isInstalledHere && isChanged && !isFull && (port !== 0 || isRelayed) ? this.#key() : null
    if (key === null) return
    await changeContextsOf(this.#person, ({ all }) => {
      const site = all.get(token.network)
      const known = Object.keys(site?.members ?? {})
      if (known.length > 0 && ![...this.#trusted.keys()].some((id) => known.includes(id))) return {}
      this.#trusted.set(member.id, member)
      const given = site?.addresses ?? (address === null ? [] : this.#at(address))
      const changed: Partial<ClusterContext> = {
        addresses: [...new Set([...given, ...this.#at(member.ip)])],
        ...(rendezvous.length > 0 && { rendezvous: [...rendezvous] }),
        key,
        network: token.network,
        members: { ...site?.members, [member.id]: { name: member.name, server: member.role === 'server' } },
        shared: site?.shared ?? null,
      }
      return { sites: new Map([[token.network, changed]]) }
    })
  }

  /**
   * Sets `seen` in contexts.yaml once the whole cluster or a second server has joined. Until then, the CLI trusts any
   * machine with the token if no saved member answers, because the only saved server may have failed.
   */
  async #stopTrustingToken(): Promise<void> {
    const { token, rendezvous } = this.#cluster
    const own = [...this.#heard.values()].filter(({ isInstalledHere }) => isInstalledHere)
    const isComplete =
      own.filter(({ role }) => role === 'server').length > 1 ||
      own.length >= (token.expect ?? Number.POSITIVE_INFINITY)
    if (rendezvous.length === 0 || this.#trusted.size === 0 || !isComplete || this.#site()?.seen !== null) {
      return
    }
    const seen = new Date().toISOString()
    await changeContextsOf(this.#person, () => ({ sites: new Map([[token.network, { seen }]]) }))
  }

  #at = (host: string): string[] =>
    this.#cluster.port === 0 ? [] : [memberAddressText({ host, port: this.#cluster.port })]

  /** Reads this cluster's entry in contexts.yaml. Throws if the file or the entry is invalid. */
  #site(): ClusterContext | undefined {
    const { all, faulty } = readContexts(this.#person.contexts)
    const entryError = faulty.get(this.#cluster.token.network)
    if (entryError !== undefined) throw entryError
    return all.get(this.#cluster.token.network)
  }

  #key = (): string | null => findKey(this.#person, this.#site(), this.#cluster.keys)
}

/**
 * Adds the image's cluster to the user's contexts.yaml, so that `muster --cluster NAME` reaches the machines through
 * their rendezvous server. Returns a note for the user.
 * @param keyFile the key that `muster image build` added to the image, if any
 */
export async function saveRelayedContext(
  person: Person,
  { token, address, keys, port, rendezvous }: ClusterAccess,
  keyFile?: string,
): Promise<string | null> {
  const { network } = token
  if (rendezvous.length === 0 || (keys.length === 0 && keyFile === undefined)) return null
  const { all, faulty } = readContexts(person.contexts)
  if (faulty.has(network)) throw faulty.get(network)
  const known = all.get(network)

  const save = (site: Partial<ClusterContext>) =>
    changeContextsOf(person, () => ({ sites: new Map([[network, site]]) }))

  if (Object.keys(known?.members ?? {}).length > 0) {
    // Keep the saved rendezvous addresses too, because the cluster uses them until it is upgraded to the new image.
    await save({
      rendezvous: [...new Set([...(known?.rendezvous ?? []), ...rendezvous])].slice(-RENDEZVOUS_MAX),
    })
    return `Your context ${network} keeps trusting its current machines. If this image is for a new cluster, run \`muster context remove ${network}\`, and repeat this command.`
  }
  const key = keyFile ?? findKey(person, known, keys)
  const site = siteIdOf(deriveKeys(token).psk.reveal())
  if (key === null) {
    return `None of the image’s operator keys is next to ${person.contexts}. To reach the site, add this under \`contexts:\` in that file: ${network}: {key: YOUR-KEY.pem, rendezvous: ${JSON.stringify(rendezvous)}, site: ${site}}`
  }
  const addresses = address && port !== 0 ? [memberAddressText({ host: address, port })] : []
  await save({ ...(known === undefined && { addresses }), rendezvous: [...rendezvous], site, key, network })
  const replaced =
    known?.site && known.site !== site
      ? `, and replaces an entry for another token (site: ${known.site})`
      : ''
  return `${network} is now in ${person.contexts}${replaced}. Once the machines run, try \`muster --cluster ${network} status\`.`
}

/**
 * Returns the path of the user's private key for one of `keys`, or null. Searches the key files that contexts.yaml
 * names, and the *.pem files in the directory of contexts.yaml.
 */
function findKey(
  { contexts, behindSudo }: Person,
  own: ClusterContext | undefined,
  keys: readonly NodeId[],
): string | null {
  const folder = dirname(resolve(contexts))
  const named = [own, ...readContexts(contexts).all.values()].flatMap((site) => site?.key ?? [])
  const beside = globSync('*.pem', { cwd: folder }).map((file) => join(folder, file))

  const isAllowed = (file: string): boolean => {
    try {
      return keys.includes(readOperatorKey(expandHome(file, behindSudo?.home)).operator)
    } catch (error) {
      if (error instanceof CliError) return false
      throw error
    }
  }

  return [...named, ...beside].find(isAllowed) ?? null
}
