/** Each test has its own machine. The tests spend most of their time waiting, so they run concurrently. */
import { afterAll, beforeAll, describe, expect, it, type TestContext } from 'vitest'
import type { KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { DistributionNode, GENESIS, STATE, serverArguments, settings } from './distribution-node.ts'
import { createMachines, expectVoters, K3S, type K3sMachines } from './machines.ts'
import { itNeeds } from './tested-program.ts'

let machines: K3sMachines

beforeAll(async () => {
  machines = await createMachines('k3s-trouble', 0)
})
afterAll(() => machines?.lab.destroy())

/** Adds a machine that is stopped and powered off after the test. */
async function addNode({ onTestFinished }: TestContext): Promise<DistributionNode> {
  const node = new DistributionNode(await machines.add())
  onTestFinished(async () => {
    await node.stop()
    await machines.lab.powerOff(node.machine.host)
  })
  return node
}

describe.concurrent('a cluster’s first k3s server', () => {
  // Each kill increases the restart back-off, so the startup stages are split among several machines.
  const STAGES = [
    ['start', 'listening', 'voter'],
    ['bootstrapped', 'etcd-started', 'api-ready'],
  ] as const
  for (const stages of STAGES) {
    itNeeds(
      ['fake'],
      `becomes healthy even if k3s crashes once at each of these start-up stages: ${stages.join(', ')}`,
      async (test) => {
        const node = await addNode(test)
        const crash = { do: 'crash', times: 1 }
        await node.machine.injectFailures({
          stages: Object.fromEntries(stages.map((stage) => [stage, crash])),
        })
        node.start().apply('initialise')
        const facts = await node.until(
          'healthy again',
          ({ healthy, problems }) => healthy && problems.length === 0,
        )
        expect(facts).toMatchObject({ dataEpoch: 1, voter: true })
        expect(await node.machine.voters()).toEqual([node.self.name])
      },
    )
  }

  itNeeds([], 'resumes initialising the datastore after a power cut', async (test) => {
    const node = await addNode(test)
    node.start().apply('initialise')
    await node.until('it runs', ({ running }) => running)
    await machines.lab.powerOff(node.machine.host)
    await machines.lab.powerOn(node.machine.host)
    node.start()
    expect((await node.until('facts', () => true)).dataEpoch).toBe(1)
    node.apply('initialise')
    await node.untilHealthy()
    expect(await node.machine.voters()).toEqual([node.self.name])
  })

  itNeeds(
    [],
    'moves its etcd data aside and rejoins if another server has since initialised a new datastore for the cluster',
    async (test) => {
      const node = await addNode(test)
      node.start().apply('initialise')
      const before = (await node.untilHealthy()).clusterId
      const other = new DistributionNode(await machines.add())
      other.start().apply('initialise', { epoch: 2 })
      const { clusterId } = await other.untilHealthy()
      expect(clusterId).not.toBe(before)
      other.apply('run', { epoch: 2, clusterId })
      node.apply('join', { epoch: 2, clusterId, members: [other.self] })
      const facts = await node.until('healthy again', ({ healthy, dataEpoch }) => healthy && dataEpoch === 2)
      expect(facts.clusterId).toBe(clusterId)
      expect(node.problemCodes()).toEqual(['datastore.moved-aside'])
      await expectVoters(other.machine, [node.self.name, other.self.name])
      await other.stop()
    },
  )

  itNeeds([], 'reuses the existing datastore after muster’s state directory is deleted', async (test) => {
    const node = await addNode(test)
    node.start().apply('initialise')
    const { clusterId } = await node.untilHealthy()
    await node.stop()
    await node.machine.host.exec(['rm', '-rf', STATE])
    node.start()
    expect(await node.until('facts', () => true)).toMatchObject({ dataPresent: true, dataGenesis: GENESIS })
    node.apply('run', { clusterId })
    await node.untilReady()
    expect(node.facts?.clusterId).toBe(clusterId)
  })

  itNeeds([], 'is stopped by muster if the k3s data on disk belongs to another cluster', async (test) => {
    const node = await addNode(test)
    node.start().apply('initialise')
    await node.untilHealthy()
    node.apply('run', { genesis: GENESIS.replaceAll('a', 'b') as typeof GENESIS })
    expect(await node.untilProblem('datastore.foreign-data')).toContain('/var/lib/rancher/k3s/server')
    await node.until('ended', ({ running }) => !running)
  })
})

describe.concurrent('muster reports a problem that names the cause', () => {
  /** Expects that k3s is not healthy, and that this is the only problem. */
  async function expectOnly(node: DistributionNode, code: string, ...words: string[]): Promise<void> {
    const text = await node.untilProblem(code)
    for (const word of words) expect(text).toContain(word)
    expect(node.problemCodes()).toEqual([code])
    expect(node.facts).toMatchObject({ healthy: false })
  }
  const initialise = (node: DistributionNode, more: KubernetesSettings): void =>
    node.start().apply('initialise', { settings: more })

  it('if the configuration passes k3s an unknown flag', async (test) => {
    const node = await addNode(test)
    initialise(node, serverArguments('--no-such-flag=1'))
    await expectOnly(node, 'k3s.unknown-flag', 'no-such-flag', 'muster.distribution.args')
  })

  it.for(['--cluster-init', '--server=https://10.77.0.99:6443', '--token=x', '--node-ip=10.0.0.1'])(
    'if the user passes k3s the flag %s, which is reserved for muster',
    async (flag, test) => {
      const node = await addNode(test)
      initialise(node, serverArguments(flag))
      await expectOnly(node, 'k3s.reserved-argument', flag.split('=')[0] ?? '', 'muster.distribution.args')
      expect(node.facts?.dataPresent).toBe(false)
    },
  )

  it('if the k3s pod CIDR overlaps the machines’ network', async (test) => {
    const node = await addNode(test)
    initialise(node, serverArguments('--cluster-cidr=10.77.0.0/16'))
    await expectOnly(node, 'k3s.range-overlap', '10.77.0.0/16', '--cluster-cidr')
    expect(node.facts?.dataPresent).toBe(false)
  })

  it('if k3s is configured with an invalid CIDR', async (test) => {
    const node = await addNode(test)
    initialise(node, serverArguments('--cluster-cidr=many'))
    await expectOnly(node, 'k3s.bad-argument', 'many')
  })

  it('if the k3s binary has the wrong checksum', async (test) => {
    const node = await addNode(test)
    const arch = process.arch === 'x64' ? 'amd64' : process.arch === 'arm64' ? 'arm64' : 'arm'
    initialise(node, settings({ artefacts: [{ arch, url: null, sha256: '0'.repeat(64) }] }))
    await expectOnly(node, 'k3s.wrong-checksum', K3S, '0'.repeat(64))
  })

  it('if the k3s binary is for another CPU architecture', async (test) => {
    const node = await addNode(test)
    const machine = process.arch === 'arm64' ? '\\076' : '\\267'
    const elf = `\\177ELF\\002\\001\\001\\000\\000\\000\\000\\000\\000\\000\\000\\000\\002\\000${machine}\\000`
    await node.machine.host.exec([
      'sh',
      '-c',
      `printf '${elf}' > /run/lab/disk/other && chmod 755 /run/lab/disk/other`,
    ])
    node.start('/run/lab/disk/other').apply('initialise')
    await expectOnly(node, 'k3s.wrong-architecture', '/run/lab/disk/other')
  })

  it('if the k3s binary is missing', async (test) => {
    const node = await addNode(test)
    node.start('/run/lab/disk/nothing').apply('initialise')
    await expectOnly(node, 'k3s.no-binary', '/run/lab/disk/nothing')
  })

  it('if the k3s binary has the wrong version', async (test) => {
    const node = await addNode(test)
    initialise(node, settings({ version: 'v1.20.0+k3s1' }))
    await expectOnly(node, 'k3s.wrong-version', 'v1.20.0+k3s1', await node.machine.version())
  })

  it.for([6443, 2379, 2380])('if another program uses port %i, which k3s needs', async (port, test) => {
    const node = await addNode(test)
    const listen = `require("net").createServer().listen(${port}, "0.0.0.0")`
    const other = node.machine.host.spawn([process.execPath, '-e', listen])
    await node.machine.until('it listens', async () =>
      (await node.machine.host.exec(['ss', '-tln', `sport = :${port}`])).stdout.includes(`:${port}`),
    )
    node.start().apply('initialise')
    await expectOnly(node, 'datastore.port-taken', `${port}`, `ss -tlnp sport = :${port}`)
    other.kill('SIGKILL')
  })

  it('if the CA in the k3s datastore differs from the CA in the plan', async (test) => {
    const node = await addNode(test)
    node.start().apply('initialise')
    await node.untilHealthy()
    node.apply('run', { clusterId: 'c'.repeat(64) })
    expect(await node.untilProblem('k3s.ca-mismatch')).toContain('c'.repeat(16))
    expect(node.facts?.healthy).toBe(false)
  })
})
