/**
 * Creates and removes the WireGuard interface, with wireguard-go as the fallback for the kernel module. wireguard-go
 * runs detached, so that traffic continues while the daemon is down. muster finds that process by its command line,
 * because a PID file may be missing after a crash.
 */
import { constants, readFileSync } from 'node:fs'
import { open, readFile } from 'node:fs/promises'
import { createConnection } from 'node:net'
import { basename } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { findProcess, signalIfRunning } from '../../base/processes.ts'
import { startProgram } from '../../base/start-program.ts'
import type { Interfaces } from '../p2p/addresses/interfaces.ts'
import type { PacketCounters } from './interface-activity.ts'
import { buildPolicyRule } from './kernel-routes.ts'
import {
  MeshError,
  nameTakenError,
  noTunError,
  noWireguardError,
  socketTakenError,
  toolFailedError,
  userspaceFailedError,
} from './mesh-problems.ts'
import { USERSPACE_START_TIMEOUT_MS, USERSPACE_STOP_TIMEOUT_MS } from './mesh-timing.ts'
import { type IpLink, linkNamed, scanNetwork } from './network-scan.ts'
import { permissionError, runNetworkTool, toolEnvironment } from './network-tools.ts'
import { parseWireguardDump, type WireguardDump } from './wg.ts'

export type WireguardKind = 'kernel' | 'userspace'

export interface EnsuredInterface {
  readonly kind: WireguardKind
  readonly isNew: boolean
}

export function isInterfaceUp(name: string, address: string, interfaces: Interfaces): boolean {
  return interfaces[name]?.some((entry) => entry.address === address) ?? false
}

export function readPacketCounters(name: string): PacketCounters {
  const lines = readFileSync('/proc/self/net/dev', 'utf8').split('\n')
  const counters = lines.find((line) => line.trimStart().startsWith(`${name}:`))?.split(':')[1]
  const columns = counters?.trim().split(/\s+/).map(Number) ?? []
  return { received: columns[RECEIVED_PACKETS_COLUMN] ?? 0, sent: columns[SENT_PACKETS_COLUMN] ?? 0 }
}

/** Column indexes in /proc/net/dev after the interface name: eight receive columns, then the transmit columns. */
const RECEIVED_PACKETS_COLUMN = 1
const SENT_PACKETS_COLUMN = 9

export async function readWireguardDump(name: string): Promise<WireguardDump | null> {
  const outcome = await runNetworkTool('wg', ['show', name, 'dump'])
  return outcome.ok ? parseWireguardDump(outcome.stdout) : null
}

/** Creates the interface or reuses an existing one. Calls `onExit` when a wireguard-go started here exits. */
export async function ensureWireguardInterface(
  name: string,
  link: IpLink | null,
  onExit: () => void,
): Promise<EnsuredInterface> {
  if (link !== null) {
    const kind = link.linkinfo?.info_kind ?? 'none'
    if (kind === 'wireguard') return { kind: 'kernel', isNew: false }
    if (kind !== 'tun') throw nameTakenError(name, kind)
    if ((await readDumpUnlessHung(name)) !== null) return { kind: 'userspace', isNew: false }
    if ((await findUserspacePid(name)) === null) throw nameTakenError(name, kind)
    await removeInterface(name)
  }

  const addOutcome = await runNetworkTool('ip', ['link', 'add', 'dev', name, 'type', 'wireguard'])
  if (addOutcome.ok) return { kind: 'kernel', isNew: true }
  // `ip link add` fails with "File exists" if another program has just created an interface with this name. After any
  // other error, assume that the kernel lacks WireGuard and fall back to wireguard-go.
  if (addOutcome.stderr.includes('File exists')) throw toolFailedError('ip link add', addOutcome.stderr)
  await startUserspace(name, onExit)
  return { kind: 'userspace', isNew: true }
}

/** Removes the interface, its policy rule and its wireguard-go, even if an earlier daemon run created them. */
export async function removeInterface(name: string): Promise<void> {
  const link = linkNamed(await scanNetwork(), name)
  const kind = link?.linkinfo?.info_kind
  const pid = await findUserspacePid(name)

  if (kind === 'wireguard' || (kind === 'tun' && pid !== null)) {
    const deleteOutcome = await runNetworkTool('ip', ['link', 'delete', 'dev', name])
    // A TUN device disappears with its wireguard-go, so only a kernel interface can be left behind.
    if (!deleteOutcome.ok && kind === 'wireguard' && linkNamed(await scanNetwork(), name) !== null) {
      throw toolFailedError('ip link delete', deleteOutcome.stderr)
    }
    for (const { family, local, prefixlen } of link?.addr_info ?? []) {
      if (family === 'inet') {
        await runNetworkTool('ip', ['rule', 'delete', ...buildPolicyRule(`${local}/${prefixlen}`)])
      }
    }
  }

  if (pid !== null) await stopUserspace(name, pid)
}

/** Removes the mesh interface. If `ip` is not installed, muster never created the interface, so this does nothing. */
export async function removeInterfaceIfPresent(name: string): Promise<void> {
  await removeInterface(name).catch((error: unknown) => {
    if (!(error instanceof MeshError && error.problem.code === 'mesh.no-ip')) throw error
  })
}

/** Like `readWireguardDump`, but returns null instead of throwing if wireguard-go hangs. */
async function readDumpUnlessHung(name: string): Promise<WireguardDump | null> {
  try {
    return await readWireguardDump(name)
  } catch (error) {
    if (error instanceof MeshError && error.problem.code === 'mesh.failed') return null
    throw error
  }
}

const controlSocketPath = (name: string): string => `/var/run/wireguard/${name}.sock`

async function startUserspace(name: string, onExit: () => void): Promise<void> {
  await probeTun()
  const socket = controlSocketPath(name)
  if (await isListening(socket)) {
    // An earlier wireguard-go process still listens on this interface's control socket. Stop that process if it runs in
    // our network namespace. Otherwise it is not ours, so report the conflict.
    const pid = await findUserspacePid(name)
    if (pid === null) throw socketTakenError(socket)
    await stopUserspace(name, pid)
  }

  // Do not give wireguard-go pipes, because it outlives the daemon and would die on writing to a broken pipe.
  const child = startProgram('wireguard-go', ['-f', name], {
    env: { ...toolEnvironment(), LOG_LEVEL: 'silent' },
    cwd: '/',
    stdio: ['ignore', 'ignore', 'ignore'],
    detached: true,
  })
  child.unref()

  let exitError: Error | null = null
  const exited = child.ended.then(({ startError, signal, exitCode }) => {
    if (startError?.code === 'ENOENT') {
      exitError = noWireguardError()
    } else if (startError?.code === 'EACCES') {
      exitError = permissionError('wireguard-go', 'wireguard-go', startError.code)
    } else {
      exitError = userspaceFailedError(name, `exited with ${signal ?? `exit code ${exitCode}`}`)
    }
  })

  const deadline = performance.now() + USERSPACE_START_TIMEOUT_MS
  while (!(await isListening(socket))) {
    if (exitError !== null) throw exitError
    if (performance.now() > deadline) {
      child.kill('SIGKILL')
      throw userspaceFailedError(name, `did not answer in ${USERSPACE_START_TIMEOUT_MS / 1_000} s`)
    }
    await Promise.race([sleep(10), exited])
  }
  void exited.then(onExit)
}

/** Checks that /dev/net/tun is usable, in order to give a clearer error than wireguard-go does. */
async function probeTun(): Promise<void> {
  try {
    const tun = await open('/dev/net/tun', constants.O_RDWR)
    await tun.close()
  } catch (error) {
    throw noTunError((error as NodeJS.ErrnoException).code ?? String(error))
  }
}

/** Whether a process listens on the Unix socket. The file alone may be left over from a dead process. */
function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const connection = createConnection(path)
    connection.on('connect', () => {
      connection.destroy()
      resolve(true)
    })
    connection.on('error', () => resolve(false))
  })
}

/** Returns the PID of the wireguard-go that serves the interface in this network namespace. */
const findUserspacePid = (name: string): Promise<number | null> =>
  findProcess((pid) => isUserspaceProcess(pid, name))

async function isUserspaceProcess(pid: number, name: string): Promise<boolean> {
  const commandLine = await readFile(`/proc/${pid}/cmdline`, 'utf8').catch(() => '')
  const args = commandLine.split('\0').filter((arg) => arg !== '')
  // `wireguard-go` is not always argv[0]: the bundled copy is started as an argument of the dynamic loader.
  return args.at(-1) === name && args.some((arg) => basename(arg) === 'wireguard-go')
}

async function stopUserspace(name: string, pid: number): Promise<void> {
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    const deadline = performance.now() + USERSPACE_STOP_TIMEOUT_MS
    // Before each signal, check that the PID still belongs to wireguard-go, because the kernel reuses PIDs.
    while (await isUserspaceProcess(pid, name)) {
      if (performance.now() > deadline) break
      signalIfRunning(pid, signal)
      await sleep(20)
    }
  }
}
