import { describe, expect, test } from 'vitest'
import { screenText } from '../../../src/cli/screen/screen-text.ts'
import { digest } from '../../../src/core/base/ids.ts'
import { defined } from '../../defined.ts'
import { answerTo, problemsIn, proposed, survey } from '../generations/lost-quorum.ts'
import { type Actor, createWorld, formed, isFormed, planIn, statusIn, type TestWorld } from '../harness.ts'

const WIPED = 'cluster.servers-wiped'

/** Forms a cluster of three. Machine `i + 3` is machine `i` after a wipe, and machine `i + 6` after a second wipe. */
const site = (hostName = (i: number): string => `host-${i % 3}`): Promise<TestWorld> =>
  formed({
    count: 9,
    expect: 3,
    off: (i) => i >= 3,
    claim: (i) => ({ name: hostName(i) }),
    cluster: { distribution: 'none' },
  })

function wipeInTurn(world: TestWorld, count: number): Actor[] {
  for (let i = 0; i < count; i++) {
    world.switchOff(world.actor(i))
    world.switchOn(world.actor(i + 3))
    world.pass(60_000)
  }
  return world.actors.filter(({ isOn }) => isOn)
}

/** Returns the console text of a machine with four network interfaces, without its line breaks. */
function consoleOf(world: TestWorld, actor: Actor): string {
  const links = [0, 1, 2, 3].map((i) => ({
    name: `eth${i}`,
    kind: null,
    address: '',
    isConnected: true,
    ips: [],
  }))
  const muster = { kind: 'running', status: statusIn(world, actor) } as const
  return screenText(
    { name: 'shop', links, muster, cloudConfig: null },
    new Date(1_700_000_000_000 + world.now),
  ).replaceAll(/\s+/g, ' ')
}

describe('after all servers were wiped in turn', () => {
  test.each([
    ['their old host names', undefined],
    ['new host names', (i: number) => `node-${i}`],
    ['one shared host name', () => 'debian'],
  ])(
    'machines with %s form no second cluster, and their consoles show a procedure that works',
    async (_, hostName) => {
      const world = await site(hostName)
      const old = world.actor(0).state.genesisId
      const machines = wipeInTurn(world, 3)
      for (const machine of machines) world.switchOff(machine)
      for (const machine of machines) world.switchOn(machine)
      world.pass(60_000)
      for (const machine of machines) {
        const { cluster, problems } = statusIn(world, machine)
        expect(cluster.id).toBe(old)
        expect(problems.map(({ hint }) => hint).join()).not.toContain('muster recover')
        expect(consoleOf(world, machine)).toContain(
          'power ALL machines off, then boot each into "factory reset" and type `forget`, which erases its data',
        )
      }
      for (const machine of machines) world.switchOff(machine)
      for (const erased of world.actors.slice(6)) {
        world.switchOn(erased)
        world.pass(60_000)
      }
      expect(isFormed(world)).toBe(true)
      expect(world.actor(6).state.genesisId).not.toBe(old)
    },
  )

  test('the consoles show the procedure without a reboot, although the loss of the leader is older', async () => {
    const world = await site()
    for (const machine of wipeInTurn(world, 3)) expect(consoleOf(world, machine)).toContain('type `forget`')
  })

  test('machines with a pinned token are told to replace it, because it cannot form the new cluster', async () => {
    const world = await site()
    const pin = world.actor(0).state.genesisId
    for (const { settings } of world.actors.slice(3, 6)) Object.assign(settings, { pin })
    for (const machine of wipeInTurn(world, 3)) {
      expect(consoleOf(world, machine)).toMatch(/replace the pinned token on ALL .* which erases its data/)
      expect(survey(world, machine).refused?.hint).toContain('`muster token new`')
    }
  })

  test('`muster recover` refuses, and says how to start over', async () => {
    const world = await site()
    expect(survey(world, defined(wipeInTurn(world, 3)[0])).refused?.hint).toContain('on ALL machines')
  })
})

test('if one server was not wiped, the status suggests `muster recover` instead of starting over, and that admits the wiped machines', async () => {
  const world = await site()
  const machines = wipeInTurn(world, 2)
  for (const machine of machines) {
    const { problems } = statusIn(world, machine)
    expect(problems.map(({ code }) => code)).not.toContain(WIPED)
    expect(problems.find(({ code }) => code === 'leader.none')?.hint).toContain('`muster recover`')
  }
  for (const machine of [world.actor(2), world.actor(3)]) {
    answerTo(world, machine, proposed(survey(world, machine)).id)
    world.pass(10_000)
  }
  world.until(() => machines.every((machine) => statusIn(world, machine).self.stage === 'ready'))
  expect(planIn(world.actor(2)).plan.members).toHaveLength(3)
})

test('an agent does not suggest starting over while the servers are off, even if all machines share a host name', async () => {
  const world = await site(() => 'debian')
  world.switchOn(world.actor(3))
  world.pass(10_000)
  for (const server of world.actors.slice(0, 3)) world.switchOff(server)
  world.pass(120_000)
  expect(problemsIn(world, world.actor(3))).toEqual(['leader.none'])
})

test('machines that wait for the first leader of a new cluster do not suggest starting over', async () => {
  const world = await createWorld({
    count: 6,
    expect: 3,
    off: (i) => i >= 3,
    cluster: { distribution: 'none' },
  })
  const [servers, newcomers] = [world.actors.slice(0, 3), world.actors.slice(3)]
  world.drop = (_from, _to, { kind }) => kind === 'poll' || kind === 'offer'
  world.until(() => servers.every(({ state }) => state.durable.certified !== null))
  for (const newcomer of newcomers) world.switchOn(newcomer)
  world.pass(5_000)
  for (const server of servers) world.isolate(server)
  world.pass(120_000)

  for (const newcomer of newcomers) expect(problemsIn(world, newcomer)).toEqual(['leader.none'])
})

describe('a server that restarts with another token', () => {
  const OTHER = digest('f'.repeat(64))

  test('says so on its console, and refuses `muster recover`', async () => {
    const world = await site()
    const server = world.actor(0)
    world.isolate(server)
    Object.assign(server.settings, { networkId: OTHER })
    world.restart(server)
    world.pass(60_000)
    expect(consoleOf(world, server)).toMatch(/was given another token.* which erases its data/)
    expect(survey(world, server).refused?.message).toContain('was given another token')
  })

  test('reports no conflict with the healthy site of that token', async () => {
    const settings = (i: number) => (i === 0 ? { networkId: OTHER } : {})
    const world = await formed({ count: 2, expect: 1, settings, cluster: { distribution: 'none' } })
    const [healthy, moved] = [world.actor(0), world.actor(1)]
    world.switchOff(moved)
    Object.assign(moved.settings, { networkId: OTHER })
    world.switchOn(moved)
    world.pass(60_000)
    expect(moved.state.joining.proven.size).toBe(1)
    expect(problemsIn(world, moved)).toEqual(['token.other-cluster'])
    expect(problemsIn(world, healthy)).toEqual([])
  })

  test('keeps working with a warning if the token is only pinned to another cluster', async () => {
    const world = await site()
    const server = world.actor(0)
    world.switchOff(server)
    Object.assign(server.settings, { pin: OTHER })
    world.switchOn(server)
    world.pass(60_000)
    expect(statusIn(world, server)).toMatchObject({
      self: { stage: 'ready' },
      problems: [{ code: 'token.other-cluster', severity: 'warning' }],
    })
  })
})
