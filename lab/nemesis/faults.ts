/** Injects each fault into real machines, and ends it. */

import { type Random, randomFrom } from '../../sim/engine/random.ts'
import { assertNever } from '../../src/core/base/ids.ts'
import type { LabHost } from '../machines/host.ts'
import { STATE_PATH } from '../machines/lab.ts'
import { signal } from '../machines/lab-machine.ts'
import { until } from '../machines/until.ts'
import { OFFSETS } from './clock.ts'
import { type NemesisHosts, run } from './hosts.ts'
import type { Lane, NemesisStep } from './schedule.ts'

export interface NemesisStage {
  readonly fleet: NemesisHosts
  readonly lanes: Readonly<Record<Lane, readonly LabHost[]>>
  /** Waits briefly for a leader, and returns it if it is one of this lane's hosts. */
  leader(): Promise<LabHost | null>
  log(host: LabHost | null, text: string): void
  /** Sleeps for the given time. */
  pass(ms: number): Promise<void>
}

const FILLER = `${STATE_PATH}/filler`

export async function injectFault(stage: NemesisStage, lane: Lane, step: NemesisStep): Promise<void> {
  const { fleet } = stage
  const random = randomFrom(step.seed, step.kind)
  const leader = step.atLeader ? await stage.leader() : null
  const host = leader ?? random.pick(stage.lanes[lane])
  const seconds = `${(step.holdMs / 1_000).toFixed(1)} s`
  const which = host === leader ? 'the leader: ' : ''
  switch (step.kind) {
    case 'kill':
      stage.log(host, `${which}kill -9 of its daemon for ${seconds}`)
      await fleet.kill(host)
      await stage.pass(step.holdMs)
      return fleet.start(host)
    case 'pause':
      stage.log(host, `${which}its daemon stands still for ${seconds}`)
      host.pause()
      await stage.pass(step.holdMs)
      return host.resume()
    case 'power':
      stage.log(host, `${which}loses power for ${seconds}`)
      await fleet.powerOff(host)
      await stage.pass(step.holdMs)
      return fleet.powerOn(host)
    case 'wipe':
      stage.log(host, `its disk is wiped, power is back after ${seconds}`)
      await fleet.powerOff(host)
      fleet.wipe(host)
      await stage.pass(step.holdMs)
      return fleet.powerOn(host)
    case 'blackout': {
      const dark = random.shuffled(stage.lanes.servers).slice(1)
      stage.log(null, `power is gone for ${seconds}: ${namesOf(dark)}`)
      await Promise.all(dark.map((each) => fleet.powerOff(each)))
      await stage.pass(step.holdMs)
      await Promise.all(dark.map((each) => fleet.powerOn(each)))
      return
    }
    case 'kill-etcd': {
      // etcd may still be restarting after the previous fault.
      const pids = await until(`etcd on ${host.name}`, () => etcdOn(host))
      stage.log(host, `${which}kill -9 of its etcd`)
      for (const pid of pids) signal(pid, 'SIGKILL')
      return stage.pass(step.holdMs)
    }
    case 'full-disk':
      return fillDisk(stage, seconds, step.holdMs)
    case 'clock':
      return jump(stage, random, step.holdMs)
    case 'isolate':
    case 'groups':
    case 'one-way':
    case 'pair':
      await cut(stage, step.kind, host, random, seconds, which)
      await stage.pass(step.holdMs)
      return fleet.lab.heal()
    default:
      return assertNever(step.kind)
  }
}

async function cut(
  { fleet, lanes, log }: NemesisStage,
  kind: 'isolate' | 'groups' | 'one-way' | 'pair',
  host: LabHost,
  random: Random,
  seconds: string,
  which: string,
): Promise<void> {
  const { hosts, lab } = fleet
  const others = hosts.filter((other) => other !== host)
  switch (kind) {
    case 'isolate':
      log(host, `${which}is cut off for ${seconds}`)
      return lab.cut([host], others)
    case 'groups': {
      // Each side of the partition gets a server, and the target host is on the smaller side.
      const far = random.pick(lanes.servers.filter((server) => server !== host))
      const mixed = random.shuffled(others.filter((other) => other !== far))
      const near = [host, ...mixed.slice(0, random.below(Math.ceil(hosts.length / 2)))]
      const rest = hosts.filter((other) => !near.includes(other))
      log(null, `two halves for ${seconds}: ${namesOf(near)} | ${namesOf(rest)}`)
      return lab.cut(near, rest)
    }
    case 'one-way': {
      const isInbound = random.perMille(500)
      log(host, `${which}${isInbound ? 'hears nobody' : 'is heard by nobody'} for ${seconds}`)
      for (const other of others) await lab.cutOneWay(isInbound ? other : host, isInbound ? host : other)
      return
    }
    case 'pair': {
      const other = random.pick(others)
      log(host, `${which}it and ${other.name} cannot reach each other for ${seconds}`)
      return lab.cut([host], [other])
    }
    default:
      return assertNever(kind)
  }
}

/**
 * Fills the disk. `fallocate` takes most of the space, and `dd` takes the rest and any space freed later.
 */
async function fillDisk({ fleet, log, pass }: NemesisStage, seconds: string, holdMs: number): Promise<void> {
  const host = fleet.smallDisk
  log(host, `its disk is full for ${seconds}`)
  const rest = `dd if=/dev/zero of=${FILLER}.rest bs=4k oflag=append conv=notrunc 2>/dev/null`
  const isFull = `test "$(df --output=avail ${STATE_PATH} | tail -1)" -eq 0`
  const fill = `fallocate --length 1G ${FILLER}; for i in $(seq 50); do ${rest}; ${isFull} && exit 0; done; exit 1`
  await run(host, ['sh', '-c', fill])
  await pass(holdMs)
  await run(host, ['rm', FILLER, `${FILLER}.rest`])
}

async function jump(
  { fleet: { clock }, log, pass }: NemesisStage,
  random: Random,
  holdMs: number,
): Promise<void> {
  if (clock === null) throw new Error('no clock can be made to jump')
  const offset = random.pick(OFFSETS.filter((each) => each !== clock.offset))
  const where = offset === 0 ? 'to the true time' : `to an hour ${offset > 0 ? 'ahead' : 'behind'}`
  log(clock.host, `its wall clock jumps ${where}`)
  await clock.set(offset)
  await pass(holdMs)
}

async function etcdOn(host: LabHost): Promise<number[] | null> {
  const pids = await host.processes('etcd')
  return pids.length === 0 ? null : pids
}

const namesOf = (hosts: readonly LabHost[]): string => hosts.map((host) => host.name).join(', ')
