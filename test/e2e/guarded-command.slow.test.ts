import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import {
  type Cluster,
  createCluster,
  expectServes,
  historyOf,
  startAll,
  TIMEOUT_MS,
  untilReady,
  untilView,
} from './cluster.ts'

describe('in a three-server cluster,', () => {
  let cluster: Cluster
  let hosts: readonly LabHost[]

  beforeAll(async () => {
    cluster = await createCluster({ name: 'errand', hosts: 3, distribution: 'etcd' })
    hosts = [...cluster.lab.hosts]
    await startAll(hosts)
    await untilReady(hosts)
  })
  afterAll(async () => {
    await cluster?.lab.destroy()
  })

  const causes = async (host: LabHost): Promise<string[]> => (await historyOf(host)).map(({ cause }) => cause)
  const untilFree = () =>
    untilView(hosts, 'the lock is free', (view) =>
      [...view.values()].every(({ act, self }) => act === null && self.stage === 'ready'),
    )
  const act = (host: LabHost, words: readonly string[], ...options: string[]) =>
    host.muster(['run', ...options, '--', ...words])

  it('`muster run` passes on the exit code of the guarded command', async () => {
    const a = cluster.host(1)
    const ran = await act(a, ['/bin/sh', '-c', 'exit 5'], '--json')
    expect(ran.exitCode, ran.stderr).toBe(5)
    expect(JSON.parse(ran.stdout)).toMatchObject({ exitCode: 5, returned: true })
    const lines = (await causes(a)).filter((cause) => ['run', 'ran', 'returned'].includes(cause))
    expect(lines).toEqual(['run', 'ran'])
  })

  it('a guarded command holds the disruption lock across a reboot until the rebooted machine is healthy', async () => {
    const [a, b] = [cluster.host(1), cluster.host(2)]
    await succeeded(act(a, ['/bin/true'], '--reboots'))
    await cluster.lab.halt(a)
    const held = await untilView([b], 'the others see the lock holder', (view) =>
      [...view.values()].every(({ act }) => act?.node === a.name),
    )
    expect(held.get(b.index)?.act).toMatchObject({ kind: 'run', node: a.name })
    const refused = await act(b, ['/bin/true'], '--timeout', '3s')
    expect(refused.exitCode).toBe(125)
    expect(refused.stderr).toContain(`${a.name} holds the disruption lock: act`)
    await cluster.lab.powerOn(a)
    await a.startDaemon()
    await untilFree()
    expect((await causes(b)).at(-1)).not.toBe('unguarded')
    expect(await causes(b)).not.toContain('unguarded')
  })

  it('the cluster history records a reboot as "unguarded" if the server did not hold the disruption lock', async () => {
    const [a, b] = [cluster.host(1), cluster.host(2)]
    await cluster.lab.halt(b)
    await cluster.lab.powerOn(b)
    await b.startDaemon()
    await untilView(hosts, 'all are ready', (view) =>
      [...view.values()].every(({ self }) => self.stage === 'ready'),
    )
    await expect.poll(() => causes(a), { timeout: TIMEOUT_MS }).toContain('unguarded')
  })

  it('a guarded command with --all --reboots runs on the next machine only after the previous machine has rebooted', {
    timeout: 6 * TIMEOUT_MS,
  }, async () => {
    const script = `echo ran >>${DISK_PATH}/ran`
    const ordered = await act(
      cluster.host(2),
      ['/bin/sh', '-c', script],
      '--all',
      '--reboots',
      '--why',
      'kernel',
    )
    expect(ordered.exitCode, ordered.stderr).toBe(0)
    const ran = (host: LabHost): number => {
      const file = join(host.access.stateDirectory, '../ran')
      return existsSync(file) ? readFileSync(file, 'utf8').split('\n').length - 1 : 0
    }
    const done: LabHost[] = []
    while (done.length < hosts.length) {
      await expect
        .poll(() => hosts.filter((host) => ran(host) > 0).length, { timeout: TIMEOUT_MS })
        .toBe(done.length + 1)
      const host = hosts.find((one) => ran(one) > 0 && !done.includes(one))
      if (host === undefined) throw new Error('the same one again')
      done.push(host)
      await cluster.lab.halt(host)
      const others = hosts.filter((one) => one !== host)
      const view = await untilView(others, 'the others follow a leader', (seen) =>
        [...seen.values()].every(
          ({ act, cluster: { leader } }) => act?.node === host.name && leader !== null,
        ),
      )
      await expectServes(others, view, `without ${host.name}`)
      expect(hosts.map(ran).reduce((sum, lines) => sum + lines)).toBe(done.length)
      await cluster.lab.powerOn(host)
      await host.startDaemon()
    }
    const after = await untilView(hosts, 'all have run it', (view) =>
      [...view.values()].every(({ rollout }) => rollout?.command !== undefined && rollout.state === 'done'),
    )
    expect(after.get(1)?.rollout?.nodes.map(({ state }) => state)).toEqual(['done', 'done', 'done'])
    expect(hosts.map(ran)).toEqual([1, 1, 1])
    expect(await causes(cluster.host(1))).toContain('errand-done')
  })

  it('a guarded command with --all that does not reboot runs exactly once on each machine', async () => {
    await untilFree()
    await succeeded(act(cluster.host(3), ['/bin/sh', '-c', `echo $$ >>${DISK_PATH}/plain`], '--all'))
    await untilView(hosts, 'all have run it', (seen) =>
      [...seen.values()].every(
        ({ rollout, act: held }) =>
          held === null && rollout?.state === 'done' && rollout.command?.includes('plain'),
      ),
    )
    const lines = hosts.map((host) =>
      readFileSync(join(host.access.stateDirectory, '../plain'), 'utf8').match(/\n/g),
    )
    expect(lines.map((found) => found?.length)).toEqual([1, 1, 1])
  })

  it('a guarded command with --all runs exactly once on each machine, even if a muster daemon restarts while the command runs', async () => {
    await untilFree()
    const onDisk = (host: LabHost, name: string): string => join(host.access.stateDirectory, '..', name)
    const script = `cd ${DISK_PATH}; echo >>begun; until [ -e go ]; do sleep 0.1; done`
    await succeeded(act(cluster.host(1), ['/bin/sh', '-c', script], '--all'))
    const first = await until(
      'the command runs',
      () => hosts.find((host) => existsSync(onDisk(host, 'begun'))),
      {
        timeoutMs: TIMEOUT_MS,
      },
    )
    await first.stop()
    await first.startDaemon()
    for (const host of hosts) writeFileSync(onDisk(host, 'go'), '')
    await untilView(hosts, 'all have run it', (seen) =>
      [...seen.values()].every(
        ({ rollout }) => rollout?.state === 'done' && rollout.command?.includes('begun'),
      ),
    )
    expect(hosts.map((host) => readFileSync(onDisk(host, 'begun'), 'utf8'))).toEqual(['\n', '\n', '\n'])
  })

  it('a guarded command with --all that fails on the first machine halts the rollout and is not run on the other two', async () => {
    await untilFree()
    await succeeded(act(cluster.host(1), ['/bin/sh', '-c', 'echo no room >&2; exit 100'], '--all'))
    const view = await untilView(hosts, 'it is halted', (seen) =>
      [...seen.values()].every(({ rollout }) => rollout?.state === 'halted'),
    )
    const rollout = view.get(1)?.rollout
    expect(rollout?.reason).toContain('exited with code 100: no room')
    expect(rollout?.nodes.map(({ state }) => state).sort()).toEqual(['failed', 'waiting', 'waiting'])
    const shown = await cluster.host(3).muster(['rollout', 'status'])
    expect(shown.stdout).toContain('muster rollout resume')
    expect((await cluster.host(2).muster(['rollout', 'abort'])).exitCode).toBe(0)
    await untilView(hosts, 'it is gone', (seen) =>
      [...seen.values()].every(({ rollout: last }) => last?.state !== 'halted'),
    )
  })
})
