/** Lab machines with a real systemd, on which muster runs from its packaged unit. */
import { copyFileSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { outputOf } from '../../lab/machines/host.ts'
import { CONFIG_PATH } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { DebianMachine } from '../../lab/manual/debian-machine.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { type ClusterOptions, createCluster, TIMEOUT_MS } from './cluster.ts'

const UNIT = join(import.meta.dirname, '../../config/muster.service')

export const sh = (machine: DebianMachine, script: string): Promise<string> =>
  outputOf(machine.run(['sh', '-ec', script]))

/** Boots machines on which muster is enabled, but not started yet. They last until the test ends. */
export async function systemdSite(options: ClusterOptions): Promise<DebianMachine[]> {
  const { lab } = await createCluster({ distribution: 'etcd', ...options, ownDirectories: ['/etc'] })
  const machines = lab.hosts.map((host) => new DebianMachine(lab, host))
  onTestFinished(async () => {
    for (const machine of machines) machine.stayOff()
    await lab.destroy()
  }, TIMEOUT_MS)
  copyFileSync(process.execPath, join(lab.directory, 'shared/node'))
  const unit = lab.share('muster.service', readFileSync(UNIT, 'utf8'))
  const launcher = lab.share(
    'launcher',
    `#!/bin/sh\nexec ${SHARED_PATH}/node ${SHARED_PATH}/muster.mjs "$@"\n`,
  )
  for (const machine of machines) {
    await machine.switchOn()
    await sh(
      machine,
      `install ${launcher} /usr/local/bin/muster
      install -m 644 ${unit} /etc/systemd/system
      install -D -m 600 ${CONFIG_PATH} /etc/muster/muster.yaml
      systemctl enable muster`,
    )
  }
  return machines
}

export function untilStatus(
  machine: DebianMachine,
  what: string,
  test: (status: StatusDocument) => boolean,
): Promise<StatusDocument> {
  let last = ''
  const poll = async (): Promise<StatusDocument | null> => {
    last = (await machine.run(['muster', 'status', '--json'])).stdout
    const status = JSON.parse(last) as StatusDocument
    return test(status) ? status : null
  }
  const describe = async (): Promise<string> => `${last}\n${await machine.journal('--lines=40')}`
  return until(`${machine.name}: ${what}`, poll, { timeoutMs: TIMEOUT_MS, everyMs: 3_000, describe })
}

export const untilHealthy = (machine: DebianMachine): Promise<StatusDocument> =>
  untilStatus(
    machine,
    'healthy',
    ({ self, cluster, distribution }) =>
      self.stage === 'ready' && cluster.state === 'formed' && distribution.healthy,
  )

/** Types the commands of a hint that match `pattern` at a terminal, and confirms their questions. */
export async function typeFromHint(machine: DebianMachine, hint: string, pattern: RegExp): Promise<void> {
  const commands = [...hint.matchAll(/`([^`]+)`/g)]
    .map(([, command = '']) => command)
    .filter((command) => pattern.test(command))
  expect(commands, hint).not.toEqual([])
  for (const command of commands) {
    const { exitCode, text } = await machine.type(command, { isRoot: true, timeoutMs: TIMEOUT_MS })
    expect(exitCode, text).toBe(0)
  }
}
