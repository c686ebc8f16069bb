/**
 * A private Docker engine with its own data, sockets, mounts, processes and network. Its init reads a pipe from this
 * process, so even SIGKILL removes the engine with all containers, bridges and mounts. The host's engine is
 * unaffected, and builds and containers have no external network access.
 */
import { spawn } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { until } from '../machines/until.ts'

export interface Engine {
  /** The environment for Docker commands. */
  readonly env: Readonly<Record<string, string>>
  /** The command prefix for reaching the published ports on localhost. */
  readonly enter: readonly string[]
  stop(): Promise<void>
}

/** Runs the engine's command line ($3 and up), and then removes its cgroup ($1) and directory ($2). */
const OUTER = `
cgroup=$1 directory=$2
shift 2
"$@"
find /sys/fs/cgroup -depth -type d -path "*/$cgroup*" -exec rmdir {} + 2> /dev/null
rm -rf "$directory"
`

/**
 * $1: cgroup, $2: directory. The engine gets a private /run, because its paths there are fixed. It ignores the
 * host's daemon.json and name servers.
 */
const FIRST_PROCESS = `
set -e
mount --make-rprivate /
resolver=$(readlink -f /etc/resolv.conf)
mount -t tmpfs -o mode=755 tmpfs /run
case "$resolver" in /run/*) install -D /dev/null "$resolver"; esac
echo 'nameserver 127.0.0.1' > /run/resolv.conf
mount --bind /run/resolv.conf "$resolver"
ip link set lo up
echo '{}' > /run/daemon.json
dockerd --config-file /run/daemon.json --exec-root /run/docker --pidfile /run/docker.pid \\
  --host "unix://$2/docker.sock" --data-root "$2/data" \\
  --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent "/$1" \\
  --dns 127.0.0.1 --iptables=false --ip6tables=false --ip-forward=false \\
  > "$2/engine.log" 2>&1 < /dev/null &
read -r _
`

/** @param directory an absolute path on disk, used only by this engine and deleted when it stops */
export async function startEngine(directory: string): Promise<Engine> {
  mkdirSync(directory, { recursive: true })
  const own = [`muster-compose-${process.pid}`, directory]
  const namespaces = ['--mount', '--pid', '--mount-proc', '--net']
  const inner = ['unshare', ...namespaces, '--fork', '--kill-child', 'bash', '-c', FIRST_PROCESS, 'engine']
  const parent = spawn('bash', ['-c', OUTER, 'engine', ...own, ...inner, ...own], {
    stdio: ['pipe', 'ignore', 'pipe'],
    // Only this process gets Ctrl-C, so that it controls the clean-up.
    detached: true,
  })
  const stderrChunks: string[] = []
  parent.stderr.on('data', (chunk: Buffer) => stderrChunks.push(chunk.toString()))
  parent.stdin.on('error', () => undefined)
  const gone = new Promise<void>((resolve) => {
    parent.once('error', (error) => {
      stderrChunks.push(error.message)
      resolve()
    })
    parent.once('exit', () => resolve())
  })
  const stop = async (): Promise<void> => {
    parent.stdin.end()
    await gone
  }
  const address = `unix://${directory}/docker.sock`
  try {
    await until('the Docker engine', () => answers(address), {
      timeoutMs: 30_000,
      describe: () => `${stderrChunks.join('')}${lastLines(join(directory, 'engine.log'), 10)}`,
    })
  } catch (error) {
    await stop()
    throw error
  }
  const { stdout: unshare } = await execa('pgrep', ['--parent', String(parent.pid)])
  return { env: { DOCKER_HOST: address }, enter: ['nsenter', '--net', '--target', unshare], stop }
}

async function answers(address: string): Promise<boolean> {
  const { exitCode } = await execa('docker', ['version'], { env: { DOCKER_HOST: address }, reject: false })
  return exitCode === 0
}

const lastLines = (file: string, count: number): string =>
  existsSync(file) ? readFileSync(file, 'utf8').trimEnd().split('\n').slice(-count).join('\n') : ''
