/**
 * Runs a watchdog that withdraws the app manifests if the daemon is killed or hangs. Otherwise, k3s and k0s would apply
 * possibly outdated manifests at their next start, retry or leader election.
 *
 * The watchdog is a shell script that reads one line for each lease renewal. It fires on a timeout or a closed pipe.
 */
import { MANIFEST_LEASE_DURATION_MS } from '../../../core/base/timing.ts'
import { startProgram } from '../../base/start-program.ts'
import { SEARCH_PATH } from '../kubernetes/paths.ts'
import { type ManifestDirectory, WITHDRAW_SCRIPT } from './files.ts'

export interface ManifestGuard {
  readonly isRunning: boolean
  renew(): void
  /** Makes the watchdog withdraw muster's manifests now, so that k3s or k0s stops applying them, and then exit. */
  release(): void
}

const LEASE_DURATION_SECONDS = MANIFEST_LEASE_DURATION_MS / 1_000
/**
 * A shell loop that ends when the daemon stops writing heartbeat bytes to the shell's stdin. dash has no `read -t`, so
 * without bash each heartbeat starts `timeout` and `dd`.
 */
const WAIT_SCRIPT = `if command -v bash; then bash --norc -c 'while read -t ${LEASE_DURATION_SECONDS}; do :; done'
else while [ -n "$(timeout ${LEASE_DURATION_SECONDS} dd bs=64 count=1)" ]; do :; done; fi`

export function startManifestGuard({ kind, path }: ManifestDirectory): ManifestGuard {
  // The watchdog runs in its own session, so that signals to the daemon's process group do not reach it.
  const child = startProgram(
    '/bin/sh',
    ['-c', `${WAIT_SCRIPT}\n${WITHDRAW_SCRIPT[kind]}`, 'manifest-guard', path],
    {
      stdio: ['pipe', 'ignore', 'ignore'],
      env: { PATH: SEARCH_PATH },
      cwd: '/',
      detached: true,
    },
  )
  child.unref()

  return {
    get isRunning() {
      return child.exit() === null && child.input?.writable === true
    },
    renew: () => void child.input?.write('.\n'),
    release: () => void child.input?.destroy(),
  }
}
