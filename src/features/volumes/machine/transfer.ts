/**
 * Copies a volume directly to another machine with rsync, in several passes, so that a move stops the app only for the
 * last changes. The target runs an rsync daemon for each pass: chrooted, write-only and with a one-time password.
 */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { rename, writeFile } from 'node:fs/promises'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { makeDirectoryDurably, syncDirectory } from '../../../host/base/files/durable-file.ts'
import { startProgram } from '../../../host/base/start-program.ts'
import { refuseOutsider } from '../../../host/net/mesh/outsiders.ts'
import type { VolumeCallRequest, VolumeCallResult } from '../calls.ts'
import { withFreeSpaceGuard } from '../free-space.ts'
import { runTool, ToolError, type ToolOptions } from '../tools.ts'
import type { PauseWriters } from './consistent-copy.ts'
import { filterInSlices, forEachInSlices, readTree, type Tree } from './tree.ts'
import { CopiedFiles, type Writers } from './unchanged.ts'

const DAEMON_CONFIG = `log file = /dev/null
reverse lookup = no
[volume]
path = %DIRECTORY%
secrets file = %SECRETS%
auth users = muster
use chroot = yes
munge symlinks = no
uid = 0
gid = 0
read only = no
write only = yes
`
/** The flags with which rsync preserves everything about a file. */
export const RSYNC_FLAGS = ['-aHAXS', '--numeric-ids', '--modify-window=-1', '--force']
const FILE_LIST_FLAGS = ['--from0', '--files-from=-', '--ignore-missing-args', '--ignore-times']
/** rsync's exit codes for files that could not be read or have vanished, which is normal while the app runs. */
const PARTIAL_EXIT_CODES: readonly unknown[] = [23, 24]
const CONNECTIONS_MAX = 8
/** rsync sends the holes of a sparse file as zeros, which the fastest compression reduces to almost nothing. */
const NETWORK_FLAGS = ['--compress', '--compress-level=1', '--contimeout=10', '--timeout=300']
/** The longest pause for the barrier of a pass (see unchanged.ts), which usually takes some milliseconds. */
const BARRIER_LIMIT_MS = 2_000

/** Formats paths for rsync's `--from0 --files-from=-`. The prefix keeps a name from being read as a comment. */
export const rsyncFileList = (paths: readonly string[]): Buffer =>
  Buffer.from(paths.map((path) => `./${path}`).join('\0'), 'latin1')

/** Runs rsync with the daemon that {@link Transfers.receive} has started as its destination. */
export async function rsyncTo(
  { host, port, secret }: VolumeCallRequest<'send'>['to'],
  args: readonly string[],
  options: ToolOptions,
): Promise<void> {
  const url = `rsync://muster@${host.includes(':') ? `[${host}]` : host}:${port}/volume/`
  await runTool('rsync', [...RSYNC_FLAGS, ...NETWORK_FLAGS, ...args, url], {
    ...options,
    env: { RSYNC_PASSWORD: secret },
  })
}

export class Transfers {
  /** The functions that stop the rsync daemons, by the directory that they write to. */
  readonly #receivers = new Map<string, () => Promise<unknown>>()
  /** For each volume being moved, the ID of the move request (`order`), and the files that the target has. */
  readonly #sent = new Map<
    string,
    { readonly order: string; readonly tree: Tree; readonly copied: CopiedFiles }
  >()

  /** Starts accepting one pass into the staging directory `incoming`. Returns the port and the one-time password. */
  async receive(
    incoming: string,
    { order: requestId, host }: Omit<VolumeCallRequest<'receive'>, 'path'>,
    signal: AbortSignal,
  ): Promise<VolumeCallResult<'receive'>> {
    await this.stopReceiving(incoming)
    await runTool('rsync', ['--version'], { signal, isUrgent: true })

    const secret = randomBytes(24).toString('hex')
    const config = join(incoming, 'rsyncd.conf')
    const env = {
      PATH: process.env.PATH,
      DIRECTORY: join(incoming, `${requestId}.part`, 'data'),
      SECRETS: join(incoming, 'secrets'),
    }
    await makeDirectoryDurably(env.DIRECTORY)
    await writeFile(env.SECRETS, `muster:${secret}\n`, { mode: 0o600 })
    await writeFile(config, DAEMON_CONFIG)

    const stopped = new AbortController()
    const daemonRuns: Promise<unknown>[] = []

    const serve = (socket: Socket) =>
      withFreeSpaceGuard(incoming, 'restore', stopped.signal, (signal) => {
        const args = ['--pdeathsig', 'TERM', 'rsync', '--daemon', `--config=${config}`]
        return startProgram('setpriv', args, { env, signal, stdio: [socket, socket, 'ignore'] }).ended
      })

    // Start an rsync daemon for each connection. Its errors are ignored, because the sending machine reports them.
    const listener = createServer({ pauseOnConnect: true }, (socket) => {
      if (refuseOutsider(socket)) return
      daemonRuns.push(Promise.allSettled([serve(socket)]).then(() => socket.destroy()))
    })
    listener.maxConnections = CONNECTIONS_MAX
    await once(listener.listen(0, host).unref(), 'listening')

    this.#receivers.set(incoming, () => {
      listener.close()
      stopped.abort()
      return Promise.all(daemonRuns)
    })
    return { port: (listener.address() as AddressInfo).port, secret }
  }

  async stopReceiving(incoming: string): Promise<void> {
    await this.#receivers.get(incoming)?.()
    this.#receivers.delete(incoming)
  }

  /** Ends a pass and flushes the received files to disk. The final pass also marks the data as complete by a rename. */
  async seal(
    incoming: string,
    { order: requestId, isFinal }: VolumeCallRequest<'seal'>,
    signal: AbortSignal,
  ): Promise<null> {
    await this.stopReceiving(incoming)
    await runTool('sync', ['--file-system', incoming], { signal, isUrgent: true })
    if (isFinal) await rename(join(incoming, `${requestId}.part`), join(incoming, requestId))
    await syncDirectory(incoming)
    return null
  }

  /**
   * Sends a volume's changes to the target machine. rsync compares only size and mtime, which misses some writes, so it
   * is told which files have changed.
   */
  async send(
    { path, order: requestId, to, isFinal }: VolumeCallRequest<'send'>,
    pauseWriters: PauseWriters,
    signal: AbortSignal,
  ): Promise<null> {
    const jobOptions = { signal, isUrgent: true }
    let isComplete = true

    const rsync = async (flags: readonly string[], files?: readonly string[]): Promise<void> => {
      if (files?.length === 0) return
      const options = { ...jobOptions, input: files && rsyncFileList(files), cwd: path }
      await rsyncTo(to, [...flags, './'], options).catch((error: unknown) => {
        if (isFinal || !(error instanceof ToolError && PARTIAL_EXIT_CODES.includes(error.outcome.exitCode))) {
          throw error
        }
        isComplete = false
      })
    }

    const lastSent = this.#sent.get(path)
    const previous = lastSent?.order === requestId ? lastSent : undefined
    this.#sent.delete(path)
    const copied = previous?.copied ?? new CopiedFiles(path)
    const tree = await readTree(path, jobOptions, { previous: previous?.tree })
    const changed = await filterInSlices(
      tree.values(),
      (entry) => entry.type === 'f' && !copied.isUnchanged(entry),
    )

    const sendChanges = async (): Promise<void> => {
      // The target may have files from before a restart of this daemon.
      if (previous === undefined) return await rsync(['--delete', '--ignore-times'])

      const patched: string[] = []
      const replaced: string[] = []
      await forEachInSlices(changed, ({ path: file, inode, links }) => {
        // Update a file in place only if it has no other hard links, because their content would change too.
        const sent = previous.tree.get(file)
        if (inode === sent?.inode && links === 1 && sent.links === 1) patched.push(file)
        else replaced.push(file)
      })
      await forEachInSlices(
        previous.tree.keys(),
        (file) => tree.get(file)?.type !== 'f' && copied.forget(file),
      )

      await rsync([...FILE_LIST_FLAGS, '--inplace'], patched)
      await rsync(FILE_LIST_FLAGS, replaced)
      await rsync(['--delete'])
    }

    if (isFinal) {
      await sendChanges()
      return null
    }

    // A move also works without a barrier, for example from a full disk. Its last pass then compares the files again.
    const writers: Writers = {
      kind: 'running',
      pause: (job) =>
        pauseWriters([path], BARRIER_LIMIT_MS, jobOptions, job).catch(() => signal.throwIfAborted()),
    }
    await copied.update(changed, writers, jobOptions, sendChanges)

    // A file that rsync has skipped keeps its outdated copy. After a first pass it has none, so rsync sends it later.
    if (isComplete || previous === undefined) {
      this.#sent.set(path, { order: requestId, tree, copied })
    } else {
      await forEachInSlices(changed, (entry) => copied.forget(entry.path))
      this.#sent.set(path, previous)
    }
    return null
  }
}
