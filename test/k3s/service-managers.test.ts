import { afterAll, beforeAll, describe, expect } from 'vitest'
import { withoutKubelet } from '../../lab/k3s/without-kubelet.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { DistributionNode, MANAGED_K3S, type ManagedProgram, settings } from './distribution-node.ts'
import { createMachines, K3S, type K3sMachines } from './machines.ts'
import { type LabServiceManager, openrcManager, systemdManager } from './service-managers.ts'
import { itNeeds, testedK3s } from './tested-program.ts'

/** The test's systemd mounts cgroup v2, which lacks the kubelet's controllers on a host that uses cgroup v1. */
function k3sWithoutKubelet(): ManagedProgram {
  if (testedK3s.binary === null) return MANAGED_K3S
  const server = { ...settings().server, args: [...withoutKubelet(testedK3s.binary).serverArguments] }
  return { ...MANAGED_K3S, settings: () => settings({ server }) }
}

describe.each([
  ['systemd', systemdManager],
  ['openrc', openrcManager],
] as const)('with %s as the service manager,', (name, start) => {
  let machines: K3sMachines
  let manager: LabServiceManager
  let a: DistributionNode
  const RUN = '/run/muster.run/k3s'
  const START = `${RUN}/start.env`

  beforeAll(async () => {
    machines = await createMachines(`k3s-${name}`, 1)
    manager = await start(machines.lab)
    a = new DistributionNode(machines.at(1), name === 'systemd' ? k3sWithoutKubelet() : MANAGED_K3S)
  })
  afterAll(async () => {
    await machines?.lab.destroy()
    await manager?.end()
  })

  itNeeds(
    ['night'],
    `muster enables the ${name} service for k3s only after the datastore has been initialised`,
    async () => {
      await manager.boot(a.machine)
      a.start(K3S, { serviceManager: null, within: manager.within() }).apply('initialise')
      await a.untilHealthy()
      expect(await manager.isEnabled(a.machine)).toBe(false)
      expect((await a.machine.host.exec(['cat', START])).stdout).toContain('cluster-init')
      a.apply('run', { clusterId: a.facts?.clusterId ?? null })
      await a.untilReady()
      await a.machine.until('it is enabled', () => manager.isEnabled(a.machine))
      expect((await a.machine.host.exec(['test', '-e', START])).exitCode).toBe(1)
    },
  )

  itNeeds(['night'], `${name} restarts a killed k3s even while the muster daemon is down`, async () => {
    const clusterId = a.facts?.clusterId ?? null
    const before = await a.machine.pids()
    await a.killDaemon()
    await a.machine.kill()
    await a.machine.until('another process', async () => {
      const pids = await a.machine.pids()
      return pids.length > 0 && pids.every((pid) => !before.includes(pid))
    })
    const pids = await a.machine.pids()
    a.start(K3S, { serviceManager: null, within: manager.within() }).apply('run', { clusterId })
    await a.untilReady()
    expect(a.events).toContain('datastore.adopted')
    expect(await a.machine.pids()).toEqual(pids)
  })

  itNeeds(['night'], `${name} starts k3s at boot only after muster has given permission`, async () => {
    const clusterId = a.facts?.clusterId ?? null
    await a.killDaemon()
    await manager.stopUnit(a.machine)
    // A boot begins with an empty /run.
    expect((await a.machine.host.exec(['rm', `${RUN}/may-run`])).exitCode).toBe(0)
    manager.startUnit(a.machine)
    await a.machine.until('the service waits for the may-run file', async () => {
      const { stdout } = await a.machine.host.exec(['pgrep', '-x', 'sleep'])
      return stdout !== ''
    })
    expect(await a.machine.isRunning()).toBe(false)
    a.start(K3S, { serviceManager: null, within: manager.within() }).apply('run', { clusterId })
    await a.untilReady()
    expect(await manager.isEnabled(a.machine)).toBe(true)
  })

  itNeeds(['night'], `${name} restarts a replaced binary only after muster has checked it`, async () => {
    const clusterId = a.facts?.clusterId ?? null
    await a.killDaemon()
    await succeeded(a.machine.host.exec(['sh', '-ec', 'cp "$0" "$0.new"; mv "$0.new" "$0"', K3S]))
    await a.machine.kill()
    await a.machine.until(
      'the service withdraws its permit',
      async () => (await a.machine.host.exec(['test', '-e', `${RUN}/may-run`])).exitCode === 1,
    )
    expect(await a.machine.isRunning()).toBe(false)

    a.start(K3S, { serviceManager: null, within: manager.within() }).apply('run', { clusterId })
    await a.untilReady()
  })

  itNeeds(
    ['night'],
    `${name} restarts k3s with a new drop-in only after muster has approved it`,
    async () => {
      const dropIn = '/etc/rancher/k3s/config.yaml.d/site.yaml'
      const write = (text: string) =>
        succeeded(
          a.machine.host.exec(['sh', '-ec', 'mkdir -p "$(dirname "$0")"; echo "$1" >"$0"', dropIn, text]),
        )

      await write('kubelet-arg: node-ip=192.0.2.1')
      await a.machine.kill()
      await a.machine.until('the service waits for the approval', async () => {
        const { stdout } = await a.machine.host.exec(['pgrep', '-f', '^sleep 1$'])
        return stdout !== ''
      })
      await a.until('it names the drop-in', ({ problems }) =>
        problems.some(({ hint }) => hint.includes(dropIn)),
      )
      expect(await a.machine.isRunning()).toBe(false)

      await write('tls-san: shop.example.org')
      await a.machine.until('k3s runs again', () => a.machine.isRunning())
      await a.untilReady()
    },
  )

  itNeeds(['night'], `${name} passes no reserved variable of the owner to k3s`, async () => {
    const clusterId = a.facts?.clusterId ?? null
    await a.killDaemon()
    const file = name === 'systemd' ? '/etc/systemd/system/k3s.service.env' : '/etc/rancher/k3s/k3s.env'
    const script = `printf 'K3S_CONFIG_FILE=/dev/null\\n' >>${file}`
    await succeeded(a.machine.host.exec(['sh', '-ec', script]))
    await manager.stopUnit(a.machine)
    manager.startUnit(a.machine)
    await a.machine.until('k3s runs again', () => a.machine.isRunning())

    // With that variable, k3s would not read muster's config.yaml, and would never become this cluster's server.
    a.start(K3S, { serviceManager: null, within: manager.within() }).apply('run', { clusterId })
    await a.untilReady()
    expect((await a.machine.host.exec(['grep', 'K3S_CONFIG_FILE', file])).exitCode).toBe(0)
  })

  itNeeds(['night'], `muster also disables the ${name} service for k3s when stopping k3s`, async () => {
    a.apply('stop', { clusterId: a.facts?.clusterId ?? null })
    await a.until('it has ended', ({ running }) => !running)
    expect(await a.machine.isRunning()).toBe(false)
    expect(await manager.isEnabled(a.machine)).toBe(false)
  })
})
