/**
 * This server's embedded etcd member. Once a write-ahead log exists, --cluster-init and --server have no effect. New
 * members join one at a time as learners, under a persistent name. Another server promotes them once caught up.
 */
import { randomUUID } from 'node:crypto'
import {
  chmodSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { API_SERVERS } from '../kubernetes/api-servers.ts'
import { isBefore, scaled } from '../kubernetes/build-info.ts'
import { type EtcdEntry, EtcdGatewayClient, EtcdGatewayError } from '../kubernetes/etcd-gateway.ts'
import { EtcdProcess } from '../kubernetes/etcd-process.ts'
import { call } from '../kubernetes/https-client.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import type { CertKeyPair } from '../kubernetes/pki.ts'
import { type EtcdMemberConfig, type EtcdStart, etcdArguments, restoreSnapshot } from './etcd-arguments.ts'
import { exitsGracefully, failed, GracefulExit } from './graceful-exit.ts'
import type { ServerSettings } from './settings.ts'
import type { K3sStages } from './stages.ts'

/** How a joining server connects to an existing server. */
export interface JoinTarget {
  readonly url: string
  readonly ca: string
  readonly password: string
}

export class EmbeddedEtcd {
  readonly name: string
  readonly client: EtcdGatewayClient
  readonly #settings: ServerSettings
  readonly #stages: K3sStages
  readonly #etcdCa: string
  readonly #cert: CertKeyPair
  #process: EtcdProcess | null = null

  constructor(settings: ServerSettings, stages: K3sStages, etcdCa: string, cert: CertKeyPair) {
    this.#settings = settings
    this.#stages = stages
    this.#etcdCa = etcdCa
    this.#cert = cert
    this.name = memberName(settings, settings.clusterReset)
    this.client = new EtcdGatewayClient(['https://127.0.0.1:2379'], etcdCa, cert)
  }

  get peerUrl(): string {
    return `https://${this.#settings.address}:2380`
  }

  async start(introduction: JoinTarget | null): Promise<void> {
    const { address } = this.#settings
    if (isInitialised(this.#settings)) {
      log('info', 'Starting etcd for existing cluster member')
      chmodSync(databaseDirectory(this.#settings), 0o700)
      this.#run({ as: 'existing' })
    } else if (isOnSqlite(this.#settings)) {
      const isNew = !existsSync(sqliteFile(this.#settings))
      // The file stays open, as in the real k3s.
      openSync(sqliteFile(this.#settings), 'a', 0o600)
      this.#run({ as: isNew ? 'new' : 'existing' })
    } else if (introduction === null) {
      log('info', 'Starting etcd for new cluster, cluster-reset=false')
      if (existsSync(sqliteFile(this.#settings))) await this.#migrate()
      else this.#run({ as: 'new' })
    } else {
      const cluster = await this.#join(introduction)
      await this.#stages.pass('member-added')
      log('info', `Starting etcd to join cluster with members [${cluster.join(' ')}]`)
      if (await this.#hasAskedPeers()) this.#run({ as: 'join', cluster })
    }
    log('info', `etcd member ${this.name} at ${address}`)
  }

  /**
   * Implements `--cluster-reset`, which removes all other members and then exits.
   * @param rebootstrap reads the CAs from the datastore during the reset
   */
  async reset(rebootstrap: () => Promise<void>): Promise<void> {
    const flag = resetFlag(this.#settings)
    const { restorePath } = this.#settings
    if (restorePath === '' && existsSync(flag)) {
      throw new Fatal(
        `Managed etcd cluster membership was previously reset, please remove the cluster-reset flag and start k3s normally. If you need to perform another cluster reset, you must first manually delete the file at ${flag}`,
      )
    }
    if (restorePath !== '') {
      if (!existsSync(restorePath)) throw new Fatal(`etcd: snapshot path does not exist: ${restorePath}`)
      const directory = databaseDirectory(this.#settings)
      if (existsSync(directory)) renameSync(directory, `${directory}-old-${Math.floor(Date.now() / 1000)}`)
      await restoreSnapshot(this.#place(), restorePath)
      writeFileSync(join(directory, 'name'), this.name, { mode: 0o600 })
    } else if (!isInitialised(this.#settings)) {
      throw new Fatal('cluster-reset: etcd database not found')
    }
    writeFileSync(flag, '', { mode: 0o600 })
    log('info', 'Starting etcd for new cluster, cluster-reset=true')
    this.#run({ as: 'reset' })
    for (;;) {
      const alone = await this.client
        .members()
        .then((members) => members.length === 1 && members[0]?.name === this.name)
        .catch(() => false)
      if (alone) break
      await sleep(scaled(5_000))
    }
    await rebootstrap()
    await this.#process?.end()
    const done =
      // biome-ignore lint/suspicious/noTemplateCurlyInString: k3s' own message
      'Managed etcd cluster membership has been reset, restart without --cluster-reset flag now. Backup and delete ${datadir}/server/db on each peer etcd server and rejoin the nodes'
    if (exitsGracefully) throw new GracefulExit(done)
    log('info', done)
  }

  /** @throws unless this server is a voter with a quorum */
  async test(): Promise<void> {
    const status = await this.client.status()
    if (status.isLearner)
      throw new Error('this server has not yet been promoted from learner to voting member')
    if (status.errors.length > 0) throw new Error(`etcd cluster errors: ${status.errors.join(', ')}`)
    const members = await this.client.members()
    if (members.some(({ name, peerURLs }) => name === this.name && peerURLs.includes(this.peerUrl))) return
    const found = members.map(({ name, peerURLs }) => `${name}=${peerURLs[0]}`).join(' ')
    throw new Error(
      `this server is a not a member of the etcd cluster. Found [${found}], expect: ${this.name}=${this.peerUrl}`,
    )
  }

  async end(): Promise<void> {
    this.client.close()
    await this.#process?.end()
  }

  /**
   * A joining etcd fetches the member list from its peers before it starts. Old k3s releases ignore a failure.
   */
  async #hasAskedPeers(): Promise<boolean> {
    try {
      await this.#stages.pass('peers-asked')
      return true
    } catch (error) {
      process.stderr.write('{"level":"info","caller":"embed/etcd.go:367","msg":"closed etcd server"}\n')
      if (!isBefore(24)) throw failed(`etcd cluster join failed: ${goErrorText(error)}`)
      return false
    }
  }

  /** Migrates this server's SQLite database to etcd. */
  async #migrate(): Promise<void> {
    const sqlite = sqliteFile(this.#settings)
    log('info', 'Migrating content from sqlite to etcd')
    await restoreSnapshot(this.#place(), join(contentOf(sqlite), 'member/snap/db'))
    writeFileSync(nameFile(this.#settings), this.name, { mode: 0o600 })
    this.#run({ as: 'existing' })
    // k3s migrates keys and values without their leases, so keys with a TTL never expire afterwards.
    let leased: EtcdEntry[] | null = null
    while (leased === null) leased = await this.client.list(API_SERVERS).catch(() => sleep(100, null))
    for (const { key, value } of leased) await this.client.put(key, value)
    renameSync(sqlite, `${sqlite}.migrated`)
  }

  async #join(introduction: JoinTarget): Promise<string[]> {
    for (;;) {
      try {
        return await this.#addAsLearner(introduction)
      } catch (error) {
        const message = goErrorText(error)
        // k3s retries after these errors. Releases before May 2023 exit instead.
        const isRetryable =
          !isBefore(24) &&
          error instanceof EtcdGatewayError &&
          /too many learner members|unhealthy cluster/.test(message)
        if (isRetryable) log('info', `Waiting for other members to finish joining etcd cluster: ${message}`)
        else if (error instanceof ListFailed)
          log('info', `Waiting to retrieve etcd cluster member list: ${message}`)
        else throw failed(`etcd cluster join failed: ${message}`)
        await sleep(scaled(1_000))
      }
    }
  }

  async #addAsLearner({ url, ca, password }: JoinTarget): Promise<string[]> {
    const { address, name: nodeName } = this.#settings
    const reply = await call(`${url}/db/info`, { ca, basic: { user: 'server', password } })
    if (reply.status !== 200) throw new ListFailed(`failed to get MemberList from server: ${reply.text}`)
    const { members } = Info.parse(JSON.parse(reply.text))
    const named = members.map((member) => ({
      ...member,
      name: member.name === '' && member.peerURLs.includes(this.peerUrl) ? this.name : member.name,
    }))
    for (const { name } of named) {
      if (name === this.name || name.slice(0, name.lastIndexOf('-')) !== nodeName) continue
      rmSync(nameFile(this.#settings), { force: true })
      throw new Fatal('duplicate node name found, please use a unique name for this node')
    }
    const cluster = named.flatMap(({ name, peerURLs }) => peerURLs.map((peer) => `${name}=${peer}`))
    if (named.some(({ name, peerURLs }) => name === this.name && peerURLs.includes(this.peerUrl)))
      return cluster
    log('info', `Adding member ${this.name}=${this.peerUrl} to etcd cluster [${cluster.join(' ')}]`)
    const endpoints = named
      .filter(({ isLearner }) => !isLearner)
      .flatMap(({ clientURLs }) => clientURLs)
      .filter((endpoint) => new URL(endpoint).hostname !== address)
    const others = new EtcdGatewayClient(endpoints, this.#etcdCa, this.#cert)
    try {
      await others.addLearner(this.peerUrl)
    } finally {
      others.close()
    }
    return [...cluster, `${this.name}=${this.peerUrl}`]
  }

  #run(start: EtcdStart): void {
    this.#process = new EtcdProcess(
      etcdArguments(this.#place(), start),
      () => {
        writeFileSync(join(databaseDirectory(this.#settings), 'tombstone'), '', { mode: 0o600 })
        const what = isBefore(30)
          ? 'this node has been removed from the cluster please'
          : 'This node has been removed from the cluster - please'
        log('info', `${what} restart k3s to rejoin the cluster`)
      },
      () => {
        log('fatal', 'etcd exited: the embedded etcd has ended')
        process.exit(1)
      },
    )
  }

  #place(): EtcdMemberConfig {
    const { address, directory, etcdArguments } = this.#settings
    return {
      name: this.name,
      address,
      dataDirectory: databaseDirectory(this.#settings),
      keys: join(directory, 'tls/etcd'),
      extraArguments: etcdArguments,
    }
  }
}

class ListFailed extends Error {}

const Info = z.object({
  members: z.array(
    z.object({
      name: z.string().default(''),
      peerURLs: z.array(z.string()).default([]),
      clientURLs: z.array(z.string()).default([]),
      isLearner: z.boolean().default(false),
    }),
  ),
})

const sqliteFile = ({ directory }: ServerSettings): string => join(directory, 'db/state.db')
/** The fake stores its "SQLite" data in an etcd directory next to the SQLite file. */
const contentOf = (sqlite: string): string => `${sqlite}-fake`

/** A server without `cluster-init` uses SQLite. */
const isOnSqlite = (settings: ServerSettings): boolean => {
  const { datastore, server, clusterInit, clusterReset } = settings
  const isAlone = datastore.endpoint === '' && server === '' && !clusterInit && !clusterReset
  return isAlone && !isInitialised(settings)
}

const databaseDirectory = (settings: ServerSettings): string =>
  isOnSqlite(settings) ? contentOf(sqliteFile(settings)) : join(settings.directory, 'db/etcd')
const nameFile = (settings: ServerSettings): string => join(databaseDirectory(settings), 'name')
export const resetFlag = (settings: ServerSettings): string => join(settings.directory, 'db/reset-flag')

export const isInitialised = (settings: ServerSettings): boolean =>
  existsSync(join(settings.directory, 'db/etcd/member/wal'))

/** A removed member finds a tombstone at its next start, moves its data aside, and joins again. */
export function handleTombstone(settings: ServerSettings): void {
  const directory = databaseDirectory(settings)
  if (!existsSync(join(directory, 'tombstone'))) return
  log('info', 'tombstone file has been detected, removing data dir to rejoin the cluster')
  renameSync(
    directory,
    `${directory}-old-${Math.floor(Date.now() / 1000)}-${readdirSync(join(directory, '..')).length}`,
  )
}

function memberName(settings: ServerSettings, isForced: boolean): string {
  const file = nameFile(settings)
  if (existsSync(file) && !isForced) return readFileSync(file, 'utf8')
  // Old k3s releases name the member after the host name, even if the node name differs.
  const name = `${isBefore(22) ? hostname() : settings.name}-${randomUUID().slice(0, 8)}`
  mkdirSync(databaseDirectory(settings), { recursive: true, mode: 0o700 })
  writeFileSync(file, name, { mode: 0o600 })
  return name
}
