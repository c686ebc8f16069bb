/**
 * The switch between the lab's machines is a bridge in its own network namespace, with one port per machine. A
 * partition drops Ethernet frames, so it also affects open connections, ARP and multicast. The switch sends no TCP
 * reset or ICMP error.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { execa } from 'execa'
import { delayBetween } from './delay.ts'
import { INIT_SCRIPT, signal } from './lab-machine.ts'

export interface Lease {
  readonly address: string
  readonly prefix: number
  /** The default gateway, or null if all destinations are on-link. */
  readonly gateway: string | null
}

export interface Switch {
  /** Connects the machine as eth0, with a default route. */
  plug(port: number, machinePid: number, lease: Lease): Promise<void>
  /** Limits the bandwidth in both directions. */
  slow(port: number, machinePid: number, megabits: number): Promise<void>
  setMtu(port: number, machinePid: number, mtu: number): Promise<void>
  delay(port: number, delayMs: number): Promise<void>
  /** Disconnects the port. Otherwise, a killed machine's network stack could briefly keep responding. */
  unplug(port: number): Promise<void>
  cut(groups: readonly (readonly number[])[]): Promise<void>
  cutOneWay(from: number, to: number): Promise<void>
  heal(): Promise<void>
  keep(): void
  /** A process in the switch's network namespace. */
  readonly pid: number
  unplugAll(): Promise<void>
  unplugNow(): void
}

const RULES = `
table bridge cut {
  set pairs { typeof iifname . oifname; }
  chain forward {
    type filter hook forward priority 0
    iifname . oifname @pairs drop
  }
}
`

export async function inNetworkOf(pid: number, argv: readonly string[], input = ''): Promise<void> {
  await execa('nsenter', ['--target', String(pid), '--net', '--', ...argv], { input })
}

/** Creates a switch that lasts until this process exits or {@link Switch.unplugAll} is called. */
export async function createSwitch(): Promise<Switch> {
  // Without --fork unshare execs the shell, so its PID is known.
  const owner = spawn('unshare', ['--net', 'bash', '-c', INIT_SCRIPT], {
    stdio: ['pipe', 'pipe', 'pipe'],
    detached: true,
  })
  const pid = await readyPid(owner)
  const run = (input: string | undefined, ...argv: string[]): Promise<void> => inNetworkOf(pid, argv, input)
  await run(undefined, 'ip', 'link', 'add', 'br0', 'type', 'bridge', 'stp_state', '0', 'mcast_snooping', '0')
  await run(undefined, 'ip', 'link', 'set', 'br0', 'up')

  // The first partition loads the rules, so that a lab without partitions does not need nftables' bridge family.
  let rules: Promise<void> | null = null
  const loadRules = (): Promise<void> =>
    run(RULES, 'nft', '-f', '-').catch((cause: unknown) => {
      throw new Error(
        'cannot partition the network: that needs nft and a kernel with CONFIG_NF_TABLES_BRIDGE',
        { cause },
      )
    })
  const drop = async (pairs: readonly (readonly [number, number])[]): Promise<void> => {
    if (pairs.length === 0) return
    rules ??= loadRules()
    await rules
    const elements = pairs.map(([from, to]) => `"p${from}" . "p${to}"`).join(', ')
    await run(`add element bridge cut pairs { ${elements} }`, 'nft', '-f', '-')
  }
  const delays = new Map<number, ChildProcess>()
  return {
    pid,
    plug: async (port, machinePid, { address, prefix, gateway }) => {
      const mac = `02:6d:75:00:${hex(port >> 8)}:${hex(port & 255)}`
      await run(
        undefined,
        ...`ip link add p${port} type veth peer name eth0 address ${mac} netns ${machinePid}`.split(' '),
      )
      await run(undefined, ...`ip link set p${port} master br0 up`.split(' '))
      const batch = [
        `addr add ${address}/${prefix} broadcast + dev eth0`,
        'link set eth0 up',
        gateway === null ? 'route add default dev eth0' : `route add default via ${gateway}`,
      ]
      await inNetworkOf(machinePid, ['ip', '-batch', '-'], `${batch.join('\n')}\n`)
    },
    slow: async (port, machinePid, megabits) => {
      // Allow bursts of about 30 ms of traffic, and queue packets for at most 100 ms.
      const shape = `root tbf rate ${megabits}mbit burst ${Math.max(16, megabits * 4)}kb latency 100ms`.split(
        ' ',
      )
      await run(undefined, 'tc', 'qdisc', 'replace', 'dev', `p${port}`, ...shape)
      await inNetworkOf(machinePid, ['tc', 'qdisc', 'replace', 'dev', 'eth0', ...shape])
      // Send bursts of segments, as a physical interface does. Otherwise each segment wakes the receiver on a slow
      // link.
      await inNetworkOf(machinePid, ['sh', '-c', 'echo 11 >/proc/sys/net/ipv4/tcp_min_tso_segs'])
    },
    setMtu: async (port, machinePid, mtu) => {
      await run(undefined, 'ip', 'link', 'set', `p${port}`, 'mtu', String(mtu))
      await inNetworkOf(machinePid, ['ip', 'link', 'set', 'eth0', 'mtu', String(mtu)])
    },
    delay: async (port, delayMs) => {
      // Rename the veth, so that the delaying TAP interface can take the port name that the partition rules match.
      const batch = [`link set p${port} nomaster down`, `link set p${port} name q${port}`]
      await run(`${batch.join('\n')}\n`, 'ip', '-batch', '-')
      delays.set(port, await delayBetween(pid, [`p${port}`, `d${port}`], delayMs))
      const joined = [
        `link add b${port} type bridge stp_state 0 mcast_snooping 0`,
        `link set b${port} up`,
        `link set d${port} master b${port} up`,
        `link set q${port} master b${port} up`,
        `link set p${port} master br0 up`,
      ]
      await run(`${joined.join('\n')}\n`, 'ip', '-batch', '-')
    },
    unplug: async (port) => {
      const isDelayed = delays.get(port)?.kill('SIGKILL') === true
      delays.delete(port)
      const names = isDelayed ? [`q${port}`, `b${port}`] : [`p${port}`]
      for (const name of names) await run(undefined, 'ip', 'link', 'delete', name)
    },
    cut: async (groups) => {
      const pairs = groups.flatMap((group, i) =>
        group.flatMap((from) =>
          groups.flatMap((other, j) => (i === j ? [] : other.map((to) => [from, to] as const))),
        ),
      )
      await drop(pairs)
    },
    cutOneWay: (from, to) => drop([[from, to]]),
    heal: async () => {
      if (rules === null) return
      await rules
      await run('flush set bridge cut pairs', 'nft', '-f', '-')
    },
    keep: () => {
      owner.stdin?.write('keep\n')
    },
    unplugAll: async () => {
      for (const program of delays.values()) program.kill('SIGKILL')
      if (owner.exitCode !== null || owner.signalCode !== null) return
      const gone = new Promise((resolve) => owner.once('exit', resolve))
      // Keeps this process alive until the switch is gone.
      owner.ref()
      signal(pid, 'SIGKILL')
      await gone
    },
    unplugNow: () => {
      for (const program of delays.values()) program.kill('SIGKILL')
      if (owner.exitCode === null && owner.signalCode === null) signal(pid, 'SIGKILL')
    },
  }
}

function hex(byte: number): string {
  return byte.toString(16).padStart(2, '0')
}

async function readyPid(owner: ChildProcess): Promise<number> {
  const output: string[] = []
  owner.stderr?.on('data', (chunk: Buffer) => output.push(chunk.toString()))
  owner.stdin?.on('error', () => undefined)
  const ready = await new Promise<boolean>((resolve) => {
    owner.once('error', (error) => {
      output.push(error.message)
      resolve(false)
    })
    owner.once('exit', () => resolve(false))
    owner.stdout?.once('data', () => resolve(true))
  })
  if (!ready || owner.pid === undefined)
    throw new Error(`cannot make the lab's switch: ${output.join('').trim()}`)
  owner.unref()
  for (const pipe of [owner.stdin, owner.stdout, owner.stderr]) {
    if (pipe !== null && 'unref' in pipe && typeof pipe.unref === 'function') pipe.unref()
  }
  return owner.pid
}
