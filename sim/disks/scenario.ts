/** Runs one seed: installs machines, injects faults and operator commands, and then checks that every member boots. */
import type { DepartedMember } from '../../src/core/plan/plan.ts'
import { rebootVeto } from '../../src/features/disk-encryption/encrypted-disk.ts'
import { Luks } from '../../src/features/disk-encryption/luks.ts'
import { randomFrom } from '../engine/random.ts'
import { boot, seesAlive, startDaemon, UNENCRYPTED } from './daemon.ts'
import { canBind, canBootNow, checkConverged, dependsOn, unlockServersOf } from './oracles.ts'
import { DISK_PATHS, Machine, running, World } from './world.ts'

const MINUTE = 60_000
const DAY = 24 * 60 * MINUTE

type Action = (machine: Machine) => unknown

const toggle =
  (fault: Parameters<Machine['faults']['add']>[0]): Action =>
  ({ faults }) =>
    faults.delete(fault) || faults.add(fault)

const ACTIONS: Readonly<Record<string, Action>> = {
  'toggle LAN partition': toggle('lan'),
  'toggle mesh partition': toggle('mesh'),
  'toggle hung RPCs': toggle('hung-rpc'),
  'toggle full disk': toggle('full-disk'),
  'toggle full header': toggle('full-header'),
  'toggle broken config': toggle('broken-config'),
  'toggle Tang outage': ({ world }) => Object.assign(world, { isTangUp: !world.isTangUp }),
  'toggle Tang config': (machine) => Object.assign(machine, { usesTang: !machine.usesTang }),
  'rotate Tang key': ({ world }) => world.tangKey++,
  'cut power': (machine) => machine.powerOff(),
  'cut power at a write': armPowerCut,
  'jump clocks': jumpClocks,
  revoke: (machine) => depart(machine, 'revoked'),
  'evict as dead': (machine) =>
    machine.world.members.includes(machine) && !machine.isConnected && depart(machine, 'dead'),
  'evict a whole LAN': ({ world, lan }) =>
    world.members.filter((each) => each.lan === lan).map((each) => depart(each, 'dead')),
  remove,
  'remove two': (machine) => [machine, machine.world.random.pick(machine.world.machines)].map(remove),
  reboot,
}

export async function runSeed(seed: number): Promise<World> {
  const random = randomFrom(seed, 'disks')
  const world = new World(random)
  const [lans, usesTang] = [random.pick([1, 2]), random.perMille(150)]
  for (const id of 'abcde'.slice(0, random.between(2, 5))) {
    const machine = Object.assign(new Machine(world, id, random.below(lans)), { isOn: true, usesTang })
    world.machines.push(machine)
    void running.run(machine, () => new Luks(DISK_PATHS.device).format('{}', DISK_PATHS.passphrase))
  }
  await world.run(MINUTE)
  world.plan = { ...world.plan, members: [{ id: UNENCRYPTED }] }
  for (const machine of world.machines) {
    if (random.perMille(400)) armPowerCut(machine)
    void boot(machine)
  }
  world.slowResponseMs = random.pick([0, 0, 8_000])
  let isCalm = false
  const tick = (): void => {
    for (const machine of world.machines) advance(machine, (perMille) => isCalm || random.perMille(perMille))
    world.after(2_000, tick)
  }
  tick()

  // Each seed uses only a few kinds of action, so that those kinds interact more often.
  const actions = random.shuffled(Object.entries(ACTIONS)).slice(0, random.between(3, 8))
  for (let left = random.between(5, 25); left > 0; left--) {
    await world.run(random.below(random.pick([2_000, 30_000])))
    const [[name, action], machine] = [random.pick(actions), random.pick(world.machines)]
    for (const member of world.members) void checkRemoval(member)
    world.log(machine.id, name)
    action(machine)
  }
  await world.run(random.below(MINUTE))
  if (random.perMille(60)) await failToStoreClearKey(world)
  isCalm = true
  await checkRecovery(world)
  await revokeDuringChecks(world)
  return world
}

/** Powers a machine on, admits it and gives it the current plan, each after a random delay. */
function advance(machine: Machine, happens: (perMille: number) => boolean): void {
  const { world, id } = machine
  if (!machine.isOn && happens(40)) void boot(machine)
  if (!machine.isConnected) return
  const { members, departed, act } = world.plan
  if (!world.members.includes(machine) && (world.whyLeft(id) ?? 'dead') === 'dead' && happens(250)) {
    world.log(id, 'admitted')
    world.plan = { act, members: [...members, { id }], departed: departed.filter((left) => left.id !== id) }
  }
  if (happens(600)) machine.plan = world.plan
}

function armPowerCut(machine: Machine): void {
  machine.writesUntilPowerCut = machine.world.random.between(1, 10)
}

function jumpClocks(machine: Machine): void {
  machine.wallOffset += machine.world.random.between(-400, 400) * DAY
  machine.monotonicOffset += DAY
}

function depart(machine: Machine, why: DepartedMember['why']): void {
  const { world, id } = machine
  if (world.whyLeft(id) === 'revoked' || world.members.every((member) => member === machine)) return
  const isOther = (other: { readonly id: string }): boolean => other.id !== id
  const { members, departed, act } = world.plan
  world.log(id, `left as ${why}`)
  machine.hasEverLeft = true
  world.plan = { act, members: members.filter(isOther), departed: [...departed.filter(isOther), { id, why }] }
}

/** Returns whether a random member allows the removal, and checks that verdict. */
async function checkRemoval(leaver: Machine): Promise<boolean> {
  const { world, id } = leaver
  const issuer = world.random.pick(world.machines)
  const mayCommand = (): boolean =>
    issuer.isConnected &&
    issuer.plan === world.plan &&
    [issuer, leaver].every((each) => world.members.includes(each))
  if (!mayCommand()) return false
  const serversAtStart = new Map(world.members.map((machine) => [machine, unlockServersOf(machine)]))
  const veto = await running.run(issuer, () => issuer.daemon?.departureVeto(id))
  if (veto) world.log(id, veto.isUnknown ? 'removal vetoed as unknown' : 'removal vetoed')
  if (veto || !mayCommand() || world.plan.act !== null) return false
  world.log(id, 'removal allowed', `by ${issuer.id}`)
  // An unreachable machine may always be removed.
  if (seesAlive(issuer, id))
    for (const machine of world.members) {
      // The rule does not cover bindings that change during the check.
      const servers = serversAtStart.get(machine)?.filter((server) => world.whyLeft(server) === undefined)
      if ([...new Set(servers)].join() === id)
        world.require(!dependsOn(machine, leaver), `${id} may leave although only it unlocks ${machine.id}`)
    }
  return true
}

async function remove(leaver: Machine): Promise<void> {
  const { world, id } = leaver
  if (!(await checkRemoval(leaver))) return
  world.plan = { ...world.plan, act: { kind: 'remove', node: id } }
  world.after(world.random.below(5_000), () => {
    world.plan = { ...world.plan, act: null }
    depart(leaver, 'removed')
  })
}

async function reboot(machine: Machine): Promise<void> {
  const { world, id } = machine
  if (machine.daemon === null) return
  const timeout = new AbortController()
  world.after(20_000, () => timeout.abort())
  if (await running.run(machine, rebootVeto, DISK_PATHS, timeout.signal))
    return world.log(id, 'reboot vetoed')
  world.require(canBootNow(machine), `${id} may reboot although nothing unlocks its disk`)
  machine.powerOff()
}

/** Leaves one member, whose attempts to store a clear key fail more often than its header has key slots. */
async function failToStoreClearKey(world: World): Promise<void> {
  const [last, ...others] = world.members
  last?.faults.add('full-header')
  for (const other of others) depart(other, 'revoked')
  await world.run(30 * MINUTE)
}

/** Revokes a member after it has responded to removal checks that are still waiting for a slow member. */
async function revokeDuringChecks(world: World): Promise<void> {
  world.slowResponseMs = 5_000
  for (const member of world.members) void checkRemoval(member)
  await world.run(1_000)
  depart(world.random.pick(world.machines), 'revoked')
  await world.run(5_000)
}

async function checkRecovery(world: World): Promise<void> {
  world.log('all', 'faults end')
  world.isTangUp = true
  world.slowResponseMs = 0
  for (const machine of world.machines) {
    machine.faults.clear()
    machine.writesUntilPowerCut = Number.POSITIVE_INFINITY
  }
  await world.run(MINUTE / 2)
  for (const machine of world.members.filter(({ daemon }) => daemon === null)) {
    // The machine's last unlock server left in a way that the rule does not cover, such as a revocation.
    world.require(!canBootNow(machine), `${machine.id} stays locked although it has a working key`)
    world.log(machine.id, 'recovery key typed')
    startDaemon(machine)
  }
  await world.run(2.5 * MINUTE)
  world.members.forEach(checkConverged)

  const machine = world.random.pick(world.members)
  const isRedundant = world.members.every((each) => new Set(unlockServersOf(each)).size > 1)
  void running.run(machine, async () => {
    const veto = await machine.daemon?.departureVeto(isRedundant ? machine.id : UNENCRYPTED)
    world.require(veto === null, `a harmless removal was vetoed: ${veto?.message}`)
  })
  await world.run(1_000)
  if (canBind(machine) && world.random.perMille(300)) {
    world.log(machine.id, 'key slots damaged a day ago')
    for (const slot of machine.slots.keys()) if (slot !== '0') machine.slots.set(slot, 'noise')
    jumpClocks(machine)
    await world.run(1.5 * MINUTE)
  }
  for (const each of world.machines) each.powerOff()
  await world.run(5_000)
  for (const { id, daemon } of world.members)
    world.require(daemon !== null, `${id} stays locked after a cold start`)
}
