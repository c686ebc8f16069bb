import { cpSync, mkdirSync, renameSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createLog } from '../../../src/host/base/log/log.ts'
import { openDaemonContext } from '../../../src/host/daemon/context.ts'
import { type DaemonExit, runUntilExit, stopsServices } from '../../../src/host/daemon/exit.ts'
import { createMetrics } from '../../../src/host/observe/metrics/metrics.ts'
import { rejoinToken } from '../../../src/host/state/rejoin.ts'
import { read, TOKEN } from '../../config/config-files.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

// A new machine would take the rejoin token that a reset has left on this computer.
vi.mock('../../../src/host/state/rejoin.ts', { spy: true })

const root = useEmptyDirectory()
const log = createLog({ format: 'text', level: 'error' }, () => undefined)

async function open(stateDirectory: string, end: (exit: DaemonExit) => void = () => undefined) {
  const file = putFile(join(root, 'muster.yaml'), `#cloud-config\nmuster: {token: ${TOKEN}}\n`, 0o600)
  const config = read([file], { env: { MUSTER_STATE: stateDirectory }, root })
  vi.mocked(rejoinToken).mockResolvedValue(null)
  const context = await openDaemonContext({
    config,
    version: '1.0.0',
    log,
    metrics: createMetrics(),
    requestExit: end,
  })
  onTestFinished(() => context.cleanup.disposeAsync())
  return context
}

it('the daemon keeps running while its state directory is empty, and restarts with the state that then appears', {
  timeout: 60_000,
}, async () => {
  const state = join(root, 'state')
  const other = await open(join(root, 'other'))
  await other.cleanup.disposeAsync()
  const exit = Promise.withResolvers<DaemonExit>()
  const context = await open(state, exit.resolve)
  const checks = vi.spyOn(context.store, 'holdsOtherState')
  const stop = vi.fn(() => context.cleanup.disposeAsync())
  const exitCode = runUntilExit(Promise.resolve({ stop }), exit.promise, log, () => undefined)

  renameSync(state, join(root, 'hidden'))
  mkdirSync(state)
  await vi.waitFor(() => expect(checks).toHaveReturnedWith(false), 60_000)
  expect(stop).not.toHaveBeenCalled()

  cpSync(join(root, 'other'), state, { recursive: true })
  expect(await exitCode).toBe(1)
  expect(await exit.promise).toBe('state-replaced')
  expect(stopsServices(await exit.promise)).toBe(true)
  expect((await open(state)).identity.id).toBe(other.identity.id)
})
