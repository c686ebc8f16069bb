/**
 * A LAN for QEMU machines. It consists of a switch and a guestless QEMU process that acts as router and DHCP server.
 * The router forwards one host port to each machine, and lets the machines reach only a local registry. All packets
 * stay on loopback.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { freePort } from '../machines/free-port.ts'
import { until } from '../machines/until.ts'
import { startSwitch } from './switch.ts'

/** Machines without DHCP may use 192.0.2.1 and up. */
const NETWORK = 'net=192.0.2.0/24,host=192.0.2.254,dns=192.0.2.253,dhcpstart=192.0.2.1'
/** The registry's address as seen by the machines. */
export const REGISTRY = '192.0.2.100'
/** The members' port for remote operators. */
const REMOTE_PORT = 7948

export interface Lan extends AsyncDisposable {
  /** Returns QEMU's arguments for a machine's network interface. Machine numbers start at 1. */
  nicArguments(machine: number): readonly string[]
  /** Forwarded addresses of the machines, in order. */
  readonly forwards: readonly string[]
}

/**
 * @param registryPort the local port of the machines' registry, or null for none
 * @param port the port on the machines to which connections are forwarded
 */
export async function startLan(
  machines: number,
  registryPort: number | null = null,
  port = REMOTE_PORT,
): Promise<Lan> {
  const hub = await startSwitch()
  const ports = await Promise.all(Array.from({ length: machines }, freePort))
  const hostForwards = ports.map((each, i) => `hostfwd=tcp:127.0.0.1:${each}-192.0.2.${i + 1}:${port}`)
  const guestForwards =
    registryPort === null ? [] : [`guestfwd=tcp:${REGISTRY}:443-cmd:busybox nc 127.0.0.1 ${registryPort}`]
  const router = spawn(
    'qemu-system-x86_64',
    [
      ...['-machine', 'none', '-nodefaults', '-display', 'none'],
      ...['-netdev', `socket,id=cable,connect=127.0.0.1:${hub.port}`],
      ...['-netdev', 'hubport,id=down,hubid=0,netdev=cable'],
      ...['-netdev', `user,id=outside,restrict=on,${[NETWORK, ...hostForwards, ...guestForwards].join(',')}`],
      ...['-netdev', 'hubport,id=up,hubid=0,netdev=outside'],
    ],
    { stdio: 'ignore' },
  )
  await until('the LAN', () => isOpen(ports[0] ?? 0))
  return {
    nicArguments: (machine) => [
      ...['-netdev', `socket,id=lan,connect=127.0.0.1:${hub.port}`],
      ...['-device', `virtio-net-pci,netdev=lan,mac=52:54:00:00:00:0${machine}`],
    ],
    forwards: ports.map((each) => `127.0.0.1:${each}`),
    [Symbol.asyncDispose]: async () => {
      await ended(router)
      await hub[Symbol.asyncDispose]()
    },
  }
}

async function isOpen(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1')
  try {
    await once(socket, 'connect')
    return true
  } finally {
    socket.destroy()
  }
}

async function ended(process: ChildProcess): Promise<void> {
  if (process.exitCode !== null || process.signalCode !== null) return
  const gone = once(process, 'exit')
  process.kill('SIGKILL')
  await gone
}
