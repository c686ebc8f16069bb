/** A fake daemon API on a private socket, with state that tests can change. */
import { join } from 'node:path'
import { afterEach, beforeEach } from 'vitest'
import { type LocalApiServer, startLocalApi } from '../../src/host/api/server.ts'
import { testDirectory } from '../directories.ts'
import { FakeDaemon } from '../host/api/fixtures.ts'

export interface DaemonFixture {
  /** Deleted after the test. */
  readonly directory: string
  readonly socket: string
  readonly daemon: FakeDaemon
  start(): Promise<void>
  stop(): Promise<void>
}

/** Sets up a fake daemon for every test in the file. The daemon responds once it is started. */
export function useDaemon({ isStarted = false } = {}): () => DaemonFixture {
  let lab: DaemonFixture | null = null
  beforeEach(async () => {
    const directory = testDirectory()
    const socket = join(directory, 'muster.sock')
    const daemon = new FakeDaemon()
    let server: LocalApiServer | null = null
    lab = {
      directory,
      socket,
      daemon,
      async start() {
        server = await startLocalApi({ socketPath: socket, view: daemon, groupFile: '/dev/null' })
      },
      async stop() {
        await server?.close()
        server = null
      },
    }
    if (isStarted) await lab.start()
  })
  afterEach(() => lab?.stop())
  return () => {
    if (lab === null) throw new Error('a lab is there during a test only')
    return lab
  }
}
