/**
 * Gives the person who runs `image serve` a context for the cluster that forms before their eyes.
 *
 * While the image is served, anybody on the network can take its token and pose as a cluster. So a machine is trusted
 * only if it speaks from the network card of one that this run has installed, and only in a context that trusts nobody
 * yet. In all other cases the person gets the command, and decides.
 */
import { globSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { errorText } from '../../core/base/error-text.ts'
import type { NodeId } from '../../core/base/ids.ts'
import { shellWord } from '../../core/base/shell-quoted.ts'
import { memberAddressText } from '../../host/api/remote/https-client.ts'
import { SerialQueue } from '../../host/base/serial-queue.ts'
import type { ClusterOnDisk, HeardMember } from '../../tools/pxe/serve.ts'
import { CliError } from '../framework/errors.ts'
import { readOperatorKey } from '../operator/operator-key.ts'
import { type ClusterContext, readContexts } from '../sites/contexts-file.ts'
import { expandHome } from '../sites/contexts-path.ts'
import { changeContextsOf, type Person } from '../sites/person.ts'

/** Who may command the cluster of an image, and where. */
export interface ClusterAccess extends ClusterOnDisk {
  /** Operators and readers. */
  readonly keys: readonly NodeId[]
  /** 0: the members do not listen. */
  readonly port: number
}

/** One that answers is enough: its status names all members. */
const FIRST_MEMBERS_MAX = 3

export class FirstContext {
  readonly #person: Person
  readonly #cluster: ClusterAccess
  readonly #heard = new Map<NodeId, HeardMember>()
  /** Those that this run has written into the context. */
  readonly #trusted = new Map<NodeId, HeardMember>()
  readonly #writes = new SerialQueue()
  #failure: unknown = null

  constructor(person: Person, cluster: ClusterAccess) {
    this.#person = person
    this.#cluster = cluster
  }

  hear(member: HeardMember): void {
    this.#heard.set(member.id, member)
    void this.#writes.run(() =>
      this.#trust(member).catch((error: unknown) => {
        this.#failure = error
      }),
    )
  }

  /** @returns lines that say how to reach the cluster; none if no member has been heard */
  async advice(): Promise<readonly string[]> {
    await this.#writes.idle()
    const { token, keys, port } = this.#cluster
    const name = token.network
    if (this.#heard.size === 0) return []
    if (port === 0 || keys.length === 0)
      return [
        `${name} cannot be reached from here: its image lacks \`remote\` or \`operators\` (docs/remote.md)`,
      ]
    try {
      if (this.#failure !== null) throw this.#failure
      return this.#adviceFor(name)
    } catch (error) {
      return [`${name} could not be added to your clusters: ${errorText(error)}`, ...this.#byHand(null)]
    }
  }

  #adviceFor(name: string): readonly string[] {
    const site = this.#site()
    const known = Object.keys(site?.members ?? {})
    if ([...this.#heard.keys()].some((id) => known.includes(id)))
      return [`You can reach it now, without sudo: muster --cluster ${name} status`]
    const key = this.#key()
    const why =
      known.length > 0
        ? `Your context ${name} trusts other machines than these, and stays as it is.`
        : key === null
          ? 'The image names operators whose keys are not here.'
          : 'These machines were not installed by this run, so they are not trusted unasked.'
    return [why, ...this.#byHand(key)]
  }

  #byHand(key: string | null): readonly string[] {
    const all = [...this.#heard.values()]
    const own = all.filter(({ isInstalledHere }) => isInstalledHere)
    const members = (own.length > 0 ? own : all).slice(0, FIRST_MEMBERS_MAX)
    const words = [
      ...['muster context add', this.#cluster.token.network, ...members.map(({ ip }) => this.#at(ip))],
      ...['--key', shellWord(key ?? 'YOUR-KEY.pem'), ...members.map(({ id }) => `--member ${id}`)],
    ]
    return ['If the machines’ screens show these IDs, type this without sudo:', words.join(' ')]
  }

  async #trust(member: HeardMember): Promise<void> {
    const { token, address, port } = this.#cluster
    const isNews = this.#trusted.get(member.id)?.ip !== member.ip
    const isFull = this.#trusted.size >= FIRST_MEMBERS_MAX && !this.#trusted.has(member.id)
    const key = member.isInstalledHere && isNews && !isFull && port !== 0 ? this.#key() : null
    if (key === null) return
    await changeContextsOf(this.#person, ({ all }) => {
      const site = all.get(token.network)
      const known = Object.keys(site?.members ?? {})
      if (known.length > 0 && ![...this.#trusted.keys()].some((id) => known.includes(id))) return {}
      this.#trusted.set(member.id, member)
      const given = site?.addresses ?? (address === null ? [] : [this.#at(address)])
      const changed: Partial<ClusterContext> = {
        addresses: [...new Set([...given, this.#at(member.ip)])],
        key,
        network: token.network,
        members: { ...site?.members, [member.id]: { name: member.name, server: member.role === 'server' } },
        shared: site?.shared ?? null,
      }
      return { sites: new Map([[token.network, changed]]) }
    })
  }

  #at = (host: string): string => memberAddressText({ host, port: this.#cluster.port })

  /** @throws if the file or this entry has a mistake */
  #site(): ClusterContext | undefined {
    const { all, faulty } = readContexts(this.#person.contexts)
    const fault = faulty.get(this.#cluster.token.network)
    if (fault !== undefined) throw fault
    return all.get(this.#cluster.token.network)
  }

  /** A key of the person's that the image lets in: this cluster's, another one's, or one beside contexts.yaml. */
  #key(): string | null {
    const { contexts, behindSudo } = this.#person
    const folder = dirname(resolve(contexts))
    const named = [this.#site(), ...readContexts(contexts).all.values()].flatMap((site) => site?.key ?? [])
    const beside = globSync('*.pem', { cwd: folder }).map((file) => join(folder, file))
    const isAllowed = (file: string): boolean => {
      try {
        return this.#cluster.keys.includes(readOperatorKey(expandHome(file, behindSudo?.home)).operator)
      } catch (error) {
        if (error instanceof CliError) return false
        throw error
      }
    }
    return [...named, ...beside].find(isAllowed) ?? null
  }
}
