/** Lab machines on which tests start k3s itself, without muster. */
import { type ChildProcessByStdio, spawn } from 'node:child_process'
import { once } from 'node:events'
import { copyFile, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable } from 'node:stream'
import { expect } from 'vitest'
import * as z from 'zod'
import { installK3s } from '../../lab/k3s/install.ts'
import { withKubelets } from '../../lab/k3s/provision.ts'
import { ADMINS, type AdminResponse, callAs, rawAs } from '../../lab/kubernetes/administrator.ts'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { outputOf } from '../../lab/machines/host.ts'
import { createLab, type Lab, type LabOptions } from '../../lab/machines/lab.ts'
import { DISK_PATH, signal } from '../../lab/machines/lab-machine.ts'
import { type UntilOptions, until } from '../../lab/machines/until.ts'
import { readTextOrNull } from '../../src/host/base/files/read.ts'
import { eventually } from '../eventually.ts'
import { testedK3s } from './tested-program.ts'

/** The timeout of each wait. It allows for the real k3s and for a busy host. */
export const TIMEOUT_MS = testedK3s.binary === null ? 300_000 : 1_200_000
export const OLD_VERSION = 'v1.21.3+k3s1'
export const FIRST_VERSION = 'v1.33.10+k3s1'
export const NEXT_VERSION = 'v1.34.1+k3s1'

/** The versions of the fake k3s. The old version lacks some features that muster uses. */
const VERSIONS = { old: OLD_VERSION, first: FIRST_VERSION, next: NEXT_VERSION } as const

/** The path of the k3s binary. Each machine has its own copy, so that tests can upgrade it. */
export const K3S = `${DISK_PATH}/bin/k3s`
const CLIENT = join(import.meta.dirname, '../../lab/kubernetes/kube-client.ts')

/** The lab options that the tested k3s needs. */
export const K3S_LAB: Pick<LabOptions, 'ownDirectories' | 'provision'> =
  testedK3s.binary !== null && testedK3s.has.includes('containerd')
    ? withKubelets(testedK3s.binary)
    : { ownDirectories: ['/etc', '/var/lib', '/var/log'] }

export class K3sMachines {
  readonly lab: Lab

  constructor(lab: Lab) {
    this.lab = lab
  }

  at(index: number): K3sMachine {
    const host = this.lab.hosts.find((each) => each.index === index)
    if (host === undefined) throw new Error(`there is no machine ${index}`)
    return new K3sMachine(this.lab, host)
  }

  /** Adds a running machine with k3s installed. */
  async add(): Promise<K3sMachine> {
    const machine = this.at((await this.lab.addHost()).index)
    await machine.install('first')
    return machine
  }
}

export async function createMachines(name: string, count: number): Promise<K3sMachines> {
  const lab = await createLab({
    name,
    hosts: count,
    config: '',
    program: { argv: ['/bin/false'], bundle: null },
    ...K3S_LAB,
  })
  const machines = new K3sMachines(lab)
  await Promise.all(lab.hosts.map((host) => machines.at(host.index).install('first')))
  return machines
}

export class K3sMachine {
  readonly host: LabHost
  readonly #lab: Lab
  readonly #program: string

  constructor(lab: Lab, host: LabHost, program: string = K3S) {
    this.#lab = lab
    this.host = host
    this.#program = program
  }

  get #directory(): string {
    return join(this.#lab.directory, `host-${this.host.index}`)
  }

  /** Replaces the k3s binary, without restarting a running k3s. */
  async install(which: 'old' | 'first' | 'next'): Promise<void> {
    const path = join(this.#directory, 'disk/bin/k3s')
    if (testedK3s.binary === null) {
      await installK3s(path, { version: VERSIONS[which] })
    } else {
      const source = which === 'next' ? (testedK3s.next ?? testedK3s.binary) : testedK3s.binary
      await rm(path, { force: true })
      await this.host.exec(['mkdir', '-p', `${DISK_PATH}/bin`])
      await copyFile(source, path)
    }
    await this.host.exec(['sync', K3S])
  }

  /** Returns the version of the installed binary. */
  async version(): Promise<string> {
    return /^\S+ version (\S+)/.exec((await this.run(['--version'])).stdout)?.[1] ?? ''
  }

  start(role: 'server' | 'agent', args: readonly string[]): void {
    const more = role === 'server' ? testedK3s.serverArguments : []
    this.host.spawn([
      'sh',
      '-c',
      `exec "$@" >>${DISK_PATH}/k3s.log 2>&1`,
      'sh',
      this.#program,
      role,
      ...args,
      ...more,
    ])
  }

  /** Runs k3s and waits for it to exit. */
  run(args: readonly string[], timeoutMs = TIMEOUT_MS): Promise<ExecResult> {
    const more = args[0] === 'server' ? testedK3s.serverArguments : []
    return this.host.exec([this.#program, ...args, ...more], { timeoutMs })
  }

  /** Kills k3s, including its embedded etcd. */
  async kill(): Promise<void> {
    await this.#signal('SIGKILL')
  }

  async stop(): Promise<void> {
    await this.#signal('SIGTERM')
  }

  async isRunning(): Promise<boolean> {
    return (await this.pids()).length > 0
  }

  async pids(): Promise<number[]> {
    const all = await Promise.all(['k3s-server', 'k3s-agent'].map((name) => this.host.processes(name)))
    return all.flat()
  }

  /** Deletes the data, configuration and log of k3s, but keeps the binary. */
  async wipe(): Promise<void> {
    for (const own of await readdir(join(this.#directory, 'own')).catch(() => [])) {
      const path = own.replaceAll('_', '/')
      await this.host.exec(['rm', '-rf', `${path}/rancher`])
    }
    await this.host.exec(['rm', '-f', `${DISK_PATH}/k3s.log`])
    await K3S_LAB.provision?.(this.host)
  }

  log(): string {
    return this.read('disk/k3s.log')
  }

  /** Reads a file in the machine's directory on the host. Returns an empty string if the file is missing. */
  read(path: string): string {
    return readTextOrNull(join(this.#directory, path)) ?? ''
  }

  /** Makes the fake k3s fail as described in lab/kubernetes/stages.ts. */
  async injectFailures(orders: object): Promise<void> {
    const directory = '/var/lib/rancher/k3s'
    const script = `mkdir -p ${directory} && rm -f ${directory}/fake.done && cat > ${directory}/fake.json && sync ${directory}/fake.json`
    await this.host.exec(['sh', '-c', script], { input: JSON.stringify(orders) })
  }

  /** Gets a path from this machine's API server. Returns null if the request fails. */
  raw(path: string): Promise<string | null> {
    return rawAs(this.host, ADMINS.k3s, path)
  }

  call(method: string, path: string, body?: object): Promise<AdminResponse> {
    return callApi(this.host, method, path, body === undefined ? {} : { body })
  }

  /** Starts a client that keeps creating ConfigMaps through these servers until its `end` is called. */
  async write(prefix: string, servers: readonly string[]): Promise<K3sWriter> {
    return K3sWriter.start(this.host, prefix, servers, '/etc/rancher/k3s/k3s.yaml')
  }

  async isReady(): Promise<boolean> {
    return (await this.raw('/readyz')) === 'ok'
  }

  untilReady(): Promise<unknown> {
    return this.until('ready', () => this.isReady())
  }

  until<T>(what: string, poll: () => T | Promise<T>, options: UntilOptions = {}): Promise<unknown> {
    return until(`${this.host.name}: ${what}`, poll, {
      timeoutMs: TIMEOUT_MS,
      everyMs: 200,
      describe: () => `\n${this.log().split('\n').slice(-25).join('\n')}`,
      ...options,
    })
  }

  /** Lists the etcd members. Throws on a learner, because learners do not serve this request. */
  members(): Promise<readonly ListedMember[]> {
    const keys = '/var/lib/rancher/k3s/server/tls/etcd'
    return etcdMembers(this.host, `${keys}/server-ca.crt`, `${keys}/client`)
  }

  async voters(): Promise<string[]> {
    return (await this.members()).filter(({ isLearner }) => !isLearner).map(({ node }) => node)
  }

  async nodes(): Promise<readonly ListedNode[]> {
    const text = await this.raw('/api/v1/nodes')
    return text === null ? [] : Nodes.parse(JSON.parse(text)).items
  }

  /** Returns the join token that k3s has written for servers. */
  async token(): Promise<string> {
    return (await this.host.exec(['cat', '/var/lib/rancher/k3s/server/token'])).stdout.trim()
  }

  async #signal(name: NodeJS.Signals): Promise<void> {
    for (const pid of await this.pids()) signal(pid, name)
    await this.until('its end', async () => !(await this.isRunning()), { everyMs: 50 })
  }
}

/** Calls the Kubernetes API from this host. Without a kubeconfig, it calls the local k3s. */
export async function callApi(
  host: LabHost,
  method: string,
  path: string,
  { body, kubeconfig }: { readonly body?: object; readonly kubeconfig?: string } = {},
): Promise<AdminResponse> {
  if (kubeconfig === undefined) return callAs(host, ADMINS.k3s, method, path, body)
  const words = [process.execPath, CLIENT, 'call', method, path]
  const { stdout, stderr } = await host.exec(body === undefined ? words : [...words, JSON.stringify(body)], {
    env: { KUBECONFIG: kubeconfig },
  })
  if (stdout === '') throw new Error(stderr)
  return z.object({ status: z.number(), text: z.string() }).parse(JSON.parse(stdout))
}

/** Returns the PIDs of a Node.js script on a lab machine, in the test's PID namespace. */
export async function scriptPids(host: LabHost, name: string): Promise<number[]> {
  const { stdout } = await host.exec(['pgrep', '--full', name])
  const pids = host.access.outer(new Set(stdout.split('\n').filter(Boolean).map(Number)))
  return pids.filter((pid) => readTextOrNull(`/proc/${pid}/cmdline`)?.startsWith(`${process.execPath}\0`))
}

export class K3sWriter {
  /** The number of writes that the API server has acknowledged. */
  written = 0
  readonly #host: LabHost
  readonly #ended: Promise<unknown>

  static start(host: LabHost, prefix: string, servers: readonly string[], kubeconfig: string): K3sWriter {
    const env = [`KUBE_SERVERS=${servers.join(',')}`, `KUBECONFIG=${kubeconfig}`]
    const argv = ['env', ...env, process.execPath, CLIENT, 'write', prefix]
    const [file, ...args] = host.access.inside(argv)
    return new K3sWriter(spawn(file, args, { stdio: ['ignore', 'pipe', 'inherit'] }), host)
  }

  private constructor(process: ChildProcessByStdio<null, Readable, null>, host: LabHost) {
    this.#host = host
    this.#ended = once(process, 'exit')
    createInterface({ input: process.stdout }).on('line', (line) => {
      this.written = Number(line)
    })
  }

  async untilWritten(count: number): Promise<void> {
    await until(`${count} writes`, () => this.written >= count, { timeoutMs: TIMEOUT_MS })
  }

  /** Stops the client, and returns the number of acknowledged writes. */
  async end(): Promise<number> {
    for (const pid of await scriptPids(this.#host, 'kube-client.ts')) signal(pid, 'SIGTERM')
    await this.#ended
    return this.written
  }
}

/** Polls the etcd member list, because a member may still list a promoted peer as a learner. */
export const expectVoters = (
  member: { voters(): Promise<string[]> },
  names: readonly string[],
): Promise<void> => eventually(async () => expect((await member.voters()).sort()).toEqual([...names].sort()))

export interface ListedMember {
  readonly name: string
  /** The node name, which is empty until the member has started. */
  readonly node: string
  readonly isLearner: boolean
}

/** @param client the path of the client certificate and key, without the extension */
export async function etcdMembers(host: LabHost, ca: string, client: string): Promise<ListedMember[]> {
  const argv = [
    ...['etcdctl', '--endpoints=https://127.0.0.1:2379', '--dial-timeout=30s', '--command-timeout=30s'],
    ...[`--cacert=${ca}`, `--cert=${client}.crt`, `--key=${client}.key`, 'member', 'list', '-w', 'json'],
  ]
  return List.parse(JSON.parse(await outputOf(host.exec(argv, { env: { ETCDCTL_API: '3' } })))).members
}

const List = z.object({
  members: z.array(
    z
      .object({ name: z.string().default(''), isLearner: z.boolean().default(false) })
      .transform(
        ({ name, isLearner }): ListedMember => ({ name, node: name.replace(/-[0-9a-f]{8}$/, ''), isLearner }),
      ),
  ),
})

export interface ListedNode {
  readonly name: string
  readonly version: string
  /** The Node's InternalIP. */
  readonly address: string | null
  readonly conditions: Readonly<Record<string, string>>
}

const Nodes = z.object({
  items: z.array(
    z
      .object({
        metadata: z.object({ name: z.string() }),
        status: z.object({
          nodeInfo: z.object({ kubeletVersion: z.string() }),
          conditions: z.array(z.object({ type: z.string(), status: z.string() })),
          addresses: z.array(z.object({ type: z.string(), address: z.string() })).default([]),
        }),
      })
      .transform(
        ({ metadata, status }): ListedNode => ({
          name: metadata.name,
          version: status.nodeInfo.kubeletVersion,
          address: status.addresses.find(({ type }) => type === 'InternalIP')?.address ?? null,
          conditions: Object.fromEntries(status.conditions.map((each) => [each.type, each.status])),
        }),
      ),
  ),
})

export const SHARED_SECRETS = ['--token=server-secret', '--agent-token=agent-secret'] as const
export const serverAt = (machine: K3sMachine): string => `--server=https://${machine.host.address}:6443`
