/** Runs p2p networks in separate processes, on loopback or on hosts behind a virtual switch. */
import { execFileSync, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import type { NodeId } from '../../../../src/core/base/ids.ts'
import type { HostProblem } from '../../../../src/core/base/problem.ts'
import type { AgentStart, NetworkCommand } from './agent.ts'
import { newKey } from './peers.ts'

const AGENT = `${import.meta.dirname}/agent.ts`
const sh = (command: string): string => execFileSync('sh', ['-ec', command], { encoding: 'utf8' })

export interface Agent {
  /** Resolves with the time at which the network started listening. */
  start(): Promise<number>
  id(): NodeId
  send(to: NodeId, text: string): void
  connected(): NodeId[]
  /** The connection events, oldest first. `at` is a wall-clock time. */
  readonly history: { readonly kind: 'connected' | 'disconnected'; readonly at: number }[]
  messages(): string[]
  counts(name: string): number
  problems(): Promise<HostProblem[]>
  signal(name: 'SIGKILL' | 'SIGSTOP' | 'SIGCONT'): Promise<void>
  /** Tells the process to stop its network. */
  stop(): void
  /** Returns null while the process is running, or if a signal ended it. */
  exitCode(): number | null
}

export interface AgentHost {
  readonly ip: string
  readonly agent: Agent
  exec(command: string): string
}

export interface Agents {
  /** Prepares a p2p process that runs in the test's own network namespace. */
  agent(options: Partial<AgentStart>): Promise<Agent>
  /**
   * Creates a host on the switch, by default with a multicast route. `options.network` holds the first three octets
   * of its address.
   */
  host(
    options?: Partial<AgentStart> & { readonly hasRoute?: boolean; readonly network?: string },
  ): Promise<AgentHost>
  end(): Promise<void>
}

let labs = 0

export function makeAgents(): Agents {
  labs += 1
  const prefix = `mn${process.pid.toString(36)}${labs.toString(36)}`
  const agents: Agent[] = []
  const namespaces: string[] = []

  const agent = async (namespace: string | null, options: Partial<AgentStart>): Promise<Agent> => {
    const made = makeAgent(namespace, {
      privateKey: Buffer.from(await newKey()).toString('base64'),
      token: 7,
      listen: ['0.0.0.0:7946'],
      peers: [],
      mdns: false,
      ...options,
    })
    agents.push(made)
    return made
  }

  return {
    agent: (options) => agent(null, options),
    async host({ hasRoute = true, network = '192.168.78', ...options } = {}) {
      const hub = `${prefix}-hub`
      if (namespaces.length === 0) {
        namespaces.push(hub)
        sh(`ip netns add ${hub}; ip -n ${hub} link add br0 type bridge; ip -n ${hub} link set br0 up`)
      }
      const number = namespaces.length
      const namespace = `${prefix}-${number}`
      const ip = `${network}.${number}`
      namespaces.push(namespace)
      sh(`ip netns add ${namespace}
        ip -n ${namespace} link set lo up
        ip -n ${hub} link add p${number} type veth peer name eth0 netns ${namespace}
        ip -n ${hub} link set p${number} master br0 up
        ip -n ${namespace} address add ${ip}/24 dev eth0
        ip -n ${namespace} link set eth0 up`)
      if (hasRoute) sh(`ip -n ${namespace} route add 224.0.0.0/4 dev eth0`)
      return {
        ip,
        agent: await agent(namespace, { mdns: true, ...options }),
        exec: (command) => sh(`ip netns exec ${namespace} ${command}`),
      }
    },
    async end() {
      await Promise.all(agents.map((made) => made.signal('SIGKILL')))
      for (const namespace of namespaces) sh(`ip netns delete ${namespace}`)
    },
  }
}

function makeAgent(namespace: string | null, options: AgentStart): Agent {
  const command = namespace === null ? 'env' : 'ip'
  const inside = namespace === null ? [] : ['netns', 'exec', namespace]
  const peers = new Set<NodeId>()
  const history: { kind: 'connected' | 'disconnected'; at: number }[] = []
  const messages: string[] = []
  const counts = new Map<string, number>()
  let process_: ReturnType<typeof launch> | null = null
  let id: NodeId | null = null
  let onListening: (at: number) => void = () => undefined
  let onProblems: (problems: HostProblem[]) => void = () => undefined

  const onLine = (line: string): void => {
    const message = JSON.parse(line)
    if (message.listening !== undefined) {
      id = message.listening
      onListening(message.at)
    } else if (message.connected !== undefined) {
      peers.add(message.connected)
      history.push({ kind: 'connected', at: message.at })
    } else if (message.disconnected !== undefined) {
      peers.delete(message.disconnected)
      history.push({ kind: 'disconnected', at: message.at })
    } else if (message.message !== undefined) {
      messages.push(message.message)
    } else if (message.problems !== undefined) {
      onProblems(message.problems)
    } else if (message.count !== undefined) {
      counts.set(message.count, (counts.get(message.count) ?? 0) + 1)
    }
  }
  const launch = () => {
    const child = spawn(command, [...inside, process.execPath, AGENT], { stdio: ['pipe', 'pipe', 'inherit'] })
    createInterface({ input: child.stdout }).on('line', onLine)
    const exited = new Promise<void>((resolve) => child.on('exit', () => resolve()))
    return { child, exited }
  }
  const sendCommand = (what: NetworkCommand): void => {
    process_?.child.stdin.write(`${JSON.stringify(what)}\n`)
  }

  return {
    history,
    async start() {
      peers.clear()
      process_ = launch()
      const listening = new Promise<number>((resolve) => {
        onListening = resolve
      })
      sendCommand({ kind: 'start', ...options })
      return await listening
    },
    id() {
      if (id === null) throw new Error('it was never started')
      return id
    },
    send: (to, text) => sendCommand({ kind: 'send', to, text }),
    connected: () => [...peers].sort(),
    messages: () => messages,
    counts: (name) => counts.get(name) ?? 0,
    async problems() {
      const answer = new Promise<HostProblem[]>((resolve) => {
        onProblems = resolve
      })
      sendCommand({ kind: 'problems' })
      return await answer
    },
    async signal(name) {
      process_?.child.kill(name)
      if (name === 'SIGKILL') await process_?.exited
    },
    stop: () => sendCommand({ kind: 'stop' }),
    exitCode: () => process_?.child.exitCode ?? null,
  }
}
