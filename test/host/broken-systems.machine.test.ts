/** Tests components on systems that lack a basic file or program. Each runs in mount and network namespaces of its own. */
import { join } from 'node:path'
import { execa } from 'execa'
import { describe, expect, it } from 'vitest'
import { testDirectory } from '../directories.ts'
import { node, readyStatus } from './api/fixtures.ts'

/** Runs JavaScript with an empty /etc and /run, and returns its result. `load` imports a module of src/host. */
async function runIsolated(body: string): Promise<unknown> {
  const script = `
    import { execSync as sh } from 'node:child_process'
    import fs from 'node:fs'
    const load = (module) => import('${join(import.meta.dirname, '../../src/host')}/' + module)
    const directory = '${testDirectory()}'
    sh('ip link set lo up && mount -t tmpfs none /run && mount -t tmpfs none /etc')
    console.log(JSON.stringify(await (async () => { ${body} })()))
    process.exit()`
  const command = [process.execPath, '--input-type=module', '--eval', script]
  return JSON.parse((await execa('unshare', ['--mount', '--net', ...command])).stdout)
}

it('without /proc, the daemon can still name itself, log and report its load', async () => {
  const body = `
    const { setProcessName } = await load('daemon/service-manager.ts')
    const { createLogSink } = await load('base/log/log.ts')
    const { measureMachineHealth } = await load('observe/health/machine.ts')
    sh('mount -t tmpfs -o ro none /proc')
    setProcessName()
    createLogSink(fs.openSync(directory + '/log', 'a'))('line')
    return { log: fs.readFileSync(directory + '/log', 'utf8'), health: await measureMachineHealth(directory, null) }`
  expect(await runIsolated(body)).toMatchObject({
    log: 'line',
    health: { load: expect.any(Number), disks: [] },
  })
})

it('without a working /bin/sh, the programs of the persistent shell are started directly', async () => {
  const body = `
    const { ResidentShell } = await load('base/resident-shell.ts')
    sh('mount --bind /dev/null /bin/sh')
    return await new ResidentShell().run('echo', ['direct'], { PATH: '/usr/bin:/bin' }, 60_000)`
  expect(await runIsolated(body)).toMatchObject({ ok: true, stdout: 'direct' })
})

it('the rules of an enabled ufw are unknown if ufw does not run', async () => {
  const body = `
    const { readUfw } = await load('observe/preflight/firewall/ufw.ts')
    sh('mkdir /etc/ufw && echo ENABLED=yes >/etc/ufw/ufw.conf && mount -t tmpfs none /usr/sbin')
    return await readUfw()`
  expect(await runIsolated(body)).toMatchObject({ name: 'ufw', rules: null })
})

it('a machine without etcd is recognised as running by its kubelet', async () => {
  const status = {
    ...readyStatus(),
    nodes: [1, 2].map((at) => node(at, { alive: false, address: `127.0.0.${at}` })),
    problems: [{ code: 'leader.none' }],
  }
  const body = `
    const { stoppedDaemonProblems } = await load('observe/stopped-daemons.ts')
    const { createServer } = await import('node:net')
    await new Promise((listening) => createServer().listen(10_250, '127.0.0.2', listening))
    return await stoppedDaemonProblems(${JSON.stringify(status)})`
  expect(await runIsolated(body)).toMatchObject([
    { code: 'node.no-daemon.rack-3', message: expect.stringContaining('its kubelet answers') },
  ])
})

describe('the clean-up before a reset', () => {
  const HOSTS = '127.0.0.1 localhost\n10.86.0.2 rack-2.shop.muster # muster0\n'
  const cleanUpAfter = (fault: string): Promise<unknown> =>
    runIsolated(`
      const { stopLeftoverServices } = await load('observe/leftover-services.ts')
      fs.writeFileSync('/etc/hosts', ${JSON.stringify(HOSTS)})
      ${fault}
      const stopped = await stopLeftoverServices({ stateDirectory: directory, interfaceName: 'muster0' })
      return { stopped, hosts: fs.readFileSync('/etc/hosts', 'utf8') }`)

  it('removes the machines’ names although wg is missing', async () => {
    expect(await cleanUpAfter(`process.env.PATH = '/nowhere'`)).toEqual({
      stopped: [],
      hosts: '127.0.0.1 localhost\n',
    })
  })

  it('succeeds although /etc/hosts is read-only', async () => {
    expect(await cleanUpAfter(`sh('mount -o remount,bind,ro /etc')`)).toEqual({ stopped: [], hosts: HOSTS })
  })

  it('leaves a WireGuard interface alone if a damaged identity cannot prove that it is muster’s', async () => {
    const key = `${'A'.repeat(43)}=`
    const fault = `
      fs.writeFileSync(directory + '/identity', 'damaged')
      fs.writeFileSync('/run/wg', '#!/bin/sh\\nprintf "${key}\\\\t${key}\\\\t51871\\\\toff\\\\n"', { mode: 0o755 })
      process.env.PATH = '/run'`
    expect(await cleanUpAfter(fault)).toEqual({ stopped: [], hosts: HOSTS })
  })
})
