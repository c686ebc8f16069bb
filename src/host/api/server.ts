/**
 * Serves the local HTTP API on a Unix socket. Only the socket's file permissions (root, group `muster`) control access.
 */
import { chmodSync, chownSync, lstatSync, unlinkSync } from 'node:fs'
import type { Server } from 'node:http'
import { connect } from 'node:net'
import { dirname } from 'node:path'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { makeDirectoryDurably } from '../base/files/durable-file.ts'
import { readTextOrNull } from '../base/files/read.ts'
import { ApiServerError } from './errors.ts'
import { allRoutes, type RouteOptions } from './handlers.ts'
import { closeGracefully, createHttpServer } from './http.ts'

export interface ApiServerOptions extends RouteOptions {
  readonly socketPath: string
  readonly groupFile?: string
}

export interface LocalApiServer {
  readonly socketPath: string
  close(): Promise<void>
}

const SOCKET_GROUP = 'muster'

export async function startLocalApi(options: ApiServerOptions): Promise<LocalApiServer> {
  const { socketPath } = options
  const server = createHttpServer(allRoutes(options))
  await removeStaleSocket(socketPath)

  try {
    await makeDirectoryDurably(dirname(socketPath), 0o755)
    await listen(server, socketPath)
    grantGroupAccess(socketPath, options.groupFile ?? '/etc/group')
  } catch (error) {
    server.close()
    throw toSocketError(socketPath, error)
  }

  return {
    socketPath,
    close: () => closeGracefully(server),
  }
}

/** Creates the socket under a strict umask, so that other users cannot connect before its permissions are set. */
function listen(server: Server, socketPath: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', reject)
    const previousUmask = process.umask(0o177)
    try {
      server.listen(socketPath, () => {
        server.off('error', reject)
        resolve()
      })
    } finally {
      process.umask(previousUmask)
    }
  })
}

function grantGroupAccess(socketPath: string, groupFile: string): void {
  const gid = readGroupId(groupFile)
  if (gid === null || process.getuid?.() !== 0) return
  chownSync(socketPath, 0, gid)
  chmodSync(socketPath, 0o660)
}

function readGroupId(groupFile: string): number | null {
  const fields = readTextOrNull(groupFile)
    ?.split('\n')
    .find((line) => line.startsWith(`${SOCKET_GROUP}:`))
    ?.split(':')
  // The third field of a line in /etc/group is the GID.
  return fields?.[2] !== undefined && /^[0-9]+$/.test(fields[2]) ? Number(fields[2]) : null
}

/** Removes a socket left by a dead daemon. Throws if the path is not a socket or is still in use. */
async function removeStaleSocket(socketPath: string): Promise<void> {
  try {
    if (!lstatSync(socketPath).isSocket()) {
      throw new ApiServerError(
        'MUSTER_E_SOCKET',
        `${socketPath} exists and is not a socket`,
        'move the existing file, or choose a different path with --socket',
      )
    }
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return
    throw toSocketError(socketPath, error)
  }

  if (await isDaemonListening(socketPath)) {
    throw new ApiServerError(
      'MUSTER_E_SOCKET_IN_USE',
      `another daemon is already listening on ${socketPath}`,
      'stop the other daemon first, or choose a different path with --socket',
    )
  }
  unlinkSync(socketPath)
}

/** Checks whether a daemon is listening on the socket. A busy daemon whose backlog is full causes EAGAIN at once. */
function isDaemonListening(socketPath: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(socketPath)

    const finish = (isListening: boolean): void => {
      socket.destroy()
      resolve(isListening)
    }

    socket.once('connect', () => finish(true))
    socket.once('error', (error: NodeJS.ErrnoException) =>
      finish(error.code !== 'ECONNREFUSED' && error.code !== 'ENOENT'),
    )
  })
}

function toSocketError(socketPath: string, error: unknown): ApiServerError {
  if (error instanceof ApiServerError) return error
  const reason = errorText(error)
  return new ApiServerError(
    'MUSTER_E_SOCKET',
    `cannot listen at ${socketPath}: ${reason}`,
    'use --socket to choose a path in a writable directory',
    { cause: error },
  )
}
