/**
 * Ends the manifests' lease for a daemon that cannot: one that was killed, or is frozen. k3s and k0s run on
 * without it, and would apply its files at their next start, retry or election.
 *
 * The guard is a shell that reads a byte for each renewal, and withdraws all manifests when none comes in time or
 * the daemon's end of the pipe closes.
 */
import { spawn } from 'node:child_process'
import { Socket } from 'node:net'
import { MANIFEST_LEASE_MS } from '../../../core/base/timing.ts'
import { PATH } from '../kubernetes/paths.ts'
import { type ManifestDirectory, WITHDRAW_SCRIPT } from './files.ts'

export interface ManifestGuard {
  readonly isRunning: boolean
  renew(): void
  /** It withdraws the manifests now. */
  release(): void
}

/** dash has no `read -t`. */
const WAIT = `while [ -n "$(timeout ${MANIFEST_LEASE_MS / 1_000} dd bs=64 count=1)" ]; do :; done`

export function startManifestGuard({ kind, path }: ManifestDirectory): ManifestGuard {
  // In a session of its own, a signal to the daemon's process group does not reach it.
  const child = spawn('/bin/sh', ['-c', `${WAIT}\n${WITHDRAW_SCRIPT[kind]}`, 'manifest-guard', path], {
    stdio: ['pipe', 'ignore', 'ignore'],
    env: { PATH },
    cwd: '/',
    detached: true,
  })
  let isRunning = true
  const ended = (): void => {
    isRunning = false
    child.stdin?.destroy()
  }
  child.on('exit', ended).on('error', ended).unref()
  child.stdin?.on('error', ended)
  if (child.stdin instanceof Socket) child.stdin.unref()
  return {
    get isRunning() {
      return isRunning
    },
    renew: () => void child.stdin?.write('.'),
    release: ended,
  }
}
