/**
 * Simulates hosts as network namespaces on one bridge. Each host runs its own mesh process (agent.ts). All namespaces
 * share /var/run/wireguard, so interface names must be unique across labs.
 */
import { execFile, execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import { processesMatching } from '../../../../lab/machines/registry.ts'
import { type NodeId, nodeId } from '../../../../src/core/base/ids.ts'
import type { MeshPeer, MeshSpec, ObservedMeshState } from '../../../../src/core/plan/specs.ts'
import { readTextOrNull } from '../../../../src/host/base/files/read.ts'
import { formatWireguardKey, wireguardKeys } from '../../../../src/host/state/identity/wireguard-keys.ts'
import { encodeMeshCommand, type MeshCommand } from './agent.ts'

export const CIDR = '10.86.0.0/16'
const PORT = 51_871
const AGENT = `${import.meta.dirname}/agent.ts`
const run = promisify(execFile)
const sh = (command: string): string => execFileSync('sh', ['-ec', command], { encoding: 'utf8' })

export interface MeshLab {
  /**
   * Creates a host with the LAN addresses 192.168.77.`number` and fd77::`number`, and the mesh address
   * 10.86.0.`number`.
   */
  host(number: number, identity?: MeshIdentity): MeshHost
  /** Removes the lab, and stops every mesh process and wireguard-go process. */
  end(): Promise<void>
}

/** A host's libp2p identity. */
export interface MeshIdentity {
  readonly id: NodeId
  /** The private key in libp2p's protobuf encoding. */
  readonly key: Uint8Array
}

export interface AgentOptions {
  /** A wrapper command for the mesh process, such as `setpriv …`. */
  readonly wrap?: readonly string[]
  readonly path?: string
}

export interface MeshHost {
  readonly interfaceName: string
  readonly namespace: string
  readonly lan: string
  readonly lan6: string
  readonly mesh: string
  readonly privateKeyText: string
  /** Describes this host as a peer for other hosts. */
  peer(endpoints?: readonly string[]): MeshPeer
  start(options?: AgentOptions): void
  /** Connects to the other hosts through libp2p, by default over IPv4. The host needs an identity. */
  join(others: readonly MeshHost[], by?: 'lan' | 'lan6'): void
  apply(peers: readonly MeshPeer[], changes?: Partial<MeshSpec>): void
  /** Submits this host's real WireGuard key as a probe key. The event `probe-key.accepted` reports success. */
  submitOwnKeyAsProbeKey(to: MeshHost): void
  /** Reads WireGuard's counters. The event `traffic of N peers` reports the result. */
  readTraffic(): void
  facts(): ObservedMeshState
  /** The logged events, oldest first. */
  events(): readonly string[]
  output(): string
  stop(keep: boolean): Promise<void>
  /** Kills the mesh process, but not wireguard-go. */
  kill(): Promise<void>
  freeze(isFrozen: boolean): void
  exec(command: string): Promise<string>
  pings(address: string): Promise<boolean>
  /** PID of the mesh process. */
  pid(): number | undefined
  /** PID of the host's wireguard-go. */
  userspace(): number | null
}

let labs = 0

export function makeMeshLab(): MeshLab {
  labs += 1
  const prefix = `mm${process.pid.toString(36)}${labs.toString(36)}`
  const hub = `${prefix}-hub`
  const hosts: (MeshHost & { end(): Promise<void> })[] = []
  sh(`ip netns add ${hub}; ip -n ${hub} link add br0 type bridge; ip -n ${hub} link set br0 up`)
  return {
    host(number, identity) {
      const namespace = `${prefix}-${number}`
      sh(`ip netns add ${namespace}
        ip -n ${namespace} link set lo up
        ip -n ${hub} link add p${number} type veth peer name eth0 netns ${namespace}
        ip -n ${hub} link set p${number} master br0 up
        ip -n ${namespace} address add 192.168.77.${number}/24 dev eth0
        ip -n ${namespace} address add fd77::${number}/64 dev eth0 nodad
        ip -n ${namespace} link set eth0 up`)
      const host = makeHost(namespace, `${prefix}w${number}`, number, identity)
      hosts.push(host)
      return host
    },
    async end() {
      const ended = await Promise.allSettled(hosts.map((host) => host.end()))
      for (const name of [...hosts.map((host) => host.namespace), hub]) sh(`ip netns delete ${name}`)
      for (const result of ended) if (result.status === 'rejected') throw result.reason
    },
  }
}

function makeHost(
  namespace: string,
  interfaceName: string,
  number: number,
  identity?: MeshIdentity,
): MeshHost & { end(): Promise<void> } {
  const keys = wireguardKeys(randomBytes(32))
  const lan = `192.168.77.${number}`
  const lan6 = `fd77::${number}`
  const mesh = `10.86.0.${number}`
  const none: ObservedMeshState = { up: false, peers: [], problems: [] }
  let agent: ReturnType<typeof launch> | null = null
  let starts = 0

  const send = (command: MeshCommand): void => {
    agent?.child.stdin.write(`${encodeMeshCommand(command)}\n`)
  }
  const kill = async (): Promise<void> => {
    agent?.child.kill('SIGKILL')
    await agent?.exited
  }
  const userspace = () =>
    processesMatching(`\0${interfaceName}\0`).find((pid) =>
      readTextOrNull(`/proc/${pid}/cmdline`)?.split('\0')[0]?.endsWith('wireguard-go'),
    ) ?? null
  return {
    namespace,
    interfaceName,
    lan,
    lan6,
    mesh,
    privateKeyText: formatWireguardKey(keys.privateKey),
    peer: (endpoints = [`${lan}:${PORT}`]) => ({
      id: identity?.id ?? nodeId(`node-${number}`),
      name: `node-${number}`,
      address: mesh,
      wireguardKey: keys.publicKey,
      endpoints,
      session: `run-${starts}`,
    }),
    start(options = {}) {
      starts += 1
      agent = launch(namespace, options)
      send({
        kind: 'start',
        interfaceName,
        listenPort: PORT,
        privateKey: formatWireguardKey(keys.privateKey),
      })
    },
    join(others, by = 'lan') {
      if (identity === undefined) throw new Error('a host without an identity joins no network')
      const key = Buffer.from(identity.key).toString('base64')
      send({ kind: 'join', key, peers: others.map((other) => other[by]) })
    },
    apply(peers, changes = {}) {
      const order = {
        mode: 'wireguard',
        address: mesh,
        cidr: CIDR,
        network: 'lab',
        name: 'lab-0',
        peers,
        ...changes,
      } as const
      send({ kind: 'apply', order })
    },
    submitOwnKeyAsProbeKey: (to) =>
      send({
        kind: 'submit-probe-key',
        to: to.peer().id,
        hexKey: Buffer.from(keys.publicKey).toString('hex'),
      }),
    readTraffic: () => send({ kind: 'read-traffic' }),
    facts: () => agent?.facts() ?? none,
    events: () => agent?.events ?? [],
    output: () => agent?.lines.join('\n') ?? '',
    async stop(keep) {
      send({ kind: 'stop', keep })
      await agent?.exited
    },
    kill,
    freeze: (isFrozen) => void agent?.child.kill(isFrozen ? 'SIGSTOP' : 'SIGCONT'),
    exec: async (command) =>
      (await run('ip', ['netns', 'exec', namespace, 'sh', '-c', command], { encoding: 'utf8' })).stdout,
    pings: async (address) =>
      run('ip', ['netns', 'exec', namespace, 'ping', '-c', '1', '-W', '1', address]).then(
        () => true,
        () => false,
      ),
    pid: () => agent?.child.pid,
    userspace,
    async end() {
      await kill()
      const pid = userspace()
      if (pid !== null) process.kill(pid, 'SIGKILL')
      rmSync(`/var/run/wireguard/${interfaceName}.sock`, { force: true })
    },
  }
}

function launch(namespace: string, { wrap = [], path = process.env.PATH ?? '' }: AgentOptions) {
  const args = ['netns', 'exec', namespace, ...wrap, 'env', `PATH=${path}`, process.execPath, AGENT]
  const child = spawn('ip', args, { stdio: ['pipe', 'pipe', 'inherit'] })
  const lines: string[] = []
  const events: string[] = []
  let facts: ObservedMeshState = { up: false, peers: [], problems: [] }
  createInterface({ input: child.stdout }).on('line', (line) => {
    lines.push(line)
    const message = JSON.parse(line)
    if (message.facts !== undefined) facts = message.facts
    if (message.event !== undefined) events.push(message.event)
  })
  const exited = new Promise<void>((resolve) => child.on('exit', () => resolve()))
  return { child, lines, events, exited, facts: () => facts }
}

export interface Tools {
  /** A directory for PATH that contains only the named tools. */
  readonly path: string
  /** One line for each run: name, arguments and environment. */
  runs(): readonly string[]
  end(): void
}

/** Creates wrappers that record each call and then run the real tool. */
export function makeTools(names: readonly string[]): Tools {
  const path = mkdtempSync('/tmp/muster-mesh-tools-')
  const log = `${path}/runs.log`
  writeFileSync(log, '')
  for (const name of names) {
    const real = sh(`command -v ${name}`).trim()
    const script = [
      '#!/bin/bash',
      'environment=$(export -p)',
      `echo "${name} $* \${environment//$'\\n'/ }" >>${log}`,
      `exec ${real} "$@"`,
    ]
    writeFileSync(`${path}/${name}`, `${script.join('\n')}\n`)
    chmodSync(`${path}/${name}`, 0o755)
  }
  return {
    path,
    runs: () =>
      readFileSync(log, 'utf8')
        .split('\n')
        .filter((line) => line !== ''),
    end: () => rmSync(path, { recursive: true }),
  }
}
