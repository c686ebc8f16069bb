/**
 * Locks the state directory with flock(2), so that only one daemon uses it. The kernel releases the lock even after a
 * crash. Node has no flock binding, so the `flock` program locks an inherited descriptor.
 */
import { closeSync, constants, ftruncateSync, openSync, readSync, writeSync } from 'node:fs'
import { startProgram } from '../base/start-program.ts'
import { StoreError, toStoreError } from './store-errors.ts'

export interface Lock {
  release(): void
}

export async function takeLock(path: string): Promise<Lock> {
  let fd: number
  try {
    fd = openSync(path, constants.O_RDWR | constants.O_CREAT, 0o600)
  } catch (error) {
    throw toStoreError(error, `cannot open the lock ${path}`)
  }

  try {
    if (!(await flock(fd))) {
      const holderPid = readHolderPid(fd)
      throw new StoreError(
        'MUSTER_E_STATE_IN_USE',
        `the state directory is in use by another muster${holderPid === null ? '' : ` (process ${holderPid})`}`,
        '`muster status` shows the running daemon; stop it before you start another daemon, for example with `systemctl stop muster`',
        { pid: holderPid },
      )
    }

    writeHolderPid(fd)
    return { release: () => closeSync(fd) }
  } catch (error) {
    closeSync(fd)
    throw error
  }
}

/** Tries to lock the file without waiting. Returns false if another process holds the lock. */
async function flock(fd: number): Promise<boolean> {
  const child = startProgram('flock', ['-x', '-n', '3'], {
    stdio: ['ignore', 'ignore', 'ignore', fd],
    env: { PATH: process.env.PATH ?? '/usr/sbin:/usr/bin:/sbin:/bin', LC_ALL: 'C' },
  })
  const { exitCode, startError } = await child.ended
  if (startError !== null) {
    throw new StoreError(
      'MUSTER_E_STATE_LOCK',
      `cannot lock the state directory: the command flock does not run (${startError.code ?? startError.message})`,
      'install util-linux, which provides flock',
      {},
      { cause: startError },
    )
  }

  if (exitCode === 0) return true
  if (exitCode === 1) return false
  throw new StoreError(
    'MUSTER_E_STATE_LOCK',
    `cannot lock the state directory: flock ${exitCode === null ? 'was killed' : `exited with code ${exitCode}`}`,
    'put the state directory on a local file system',
  )
}

/** Reads the lock holder's PID, which is used only in error messages. */
function readHolderPid(fd: number): number | null {
  const bytes = Buffer.alloc(16)
  const length = readSync(fd, bytes, 0, bytes.length, 0)
  const text = bytes.toString('latin1', 0, length).trim()
  return /^[0-9]{1,10}$/.test(text) ? Number(text) : null
}

function writeHolderPid(fd: number): void {
  try {
    ftruncateSync(fd)
    writeSync(fd, `${process.pid}\n`, 0)
  } catch {
    // Ignore a failure to write our PID to the lock file, as on a full disk. The PID is used only in error messages.
  }
}
