/** Measures how fast this release and the previous one elect a leader, move the shared address and repair the mesh. */
import { setTimeout as sleep } from 'node:timers/promises'
import { MESH_INTERFACE } from '../../src/core/base/mesh-defaults.ts'
import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import { commonLeader, leaderHost } from '../machines/view.ts'
import { type Figure, inSeconds } from './figure.ts'
import { type Bench, type Setting, startAll, untilReady, withLab, withPreviousRelease } from './setting.ts'

const ADDRESS = '10.77.0.100'

/** Each function causes a fault, and returns the seconds until muster has handled it. */
const FAULTS: Readonly<Record<string, (setting: Setting, run: number) => Promise<number>>> = {
  'new leader after a kill': (setting) => loseLeader(setting, false),
  'new leader after a power cut': (setting) => loseLeader(setting, true),
  'address move after a power cut': loseHolder,
  'repair of the mesh route': (setting, run) => breakMesh(setting, run, 'route flush dev'),
  'repair of the mesh address': (setting, run) => breakMesh(setting, run, 'address flush dev'),
}

/** Both clusters run at the same time, because they mostly wait. */
export const failover = (bench: Bench): Promise<Figure[]> =>
  withPreviousRelease(async (program) => {
    const both = await Promise.all([measure(bench, ''), measure({ ...bench, program }, ', previous release')])
    return both.flat().sort((a, b) => a.name.localeCompare(b.name))
  })

function measure(bench: Bench, suffix: string): Promise<Figure[]> {
  const runFaults = async (setting: Setting): Promise<Figure[]> => {
    const figures: Figure[] = []
    await startAll(setting)
    for (const [name, fault] of Object.entries(FAULTS)) {
      const samples: number[] = []
      for (let run = 0; run < bench.runs; run++) {
        await untilReady(setting)
        samples.push(await fault(setting, run))
      }
      bench.say(`${name}${suffix}: measured`)
      figures.push(inSeconds(name + suffix, samples))
    }
    return figures
  }
  return withLab(bench, 3, 'none', runFaults, { more: { address: ADDRESS } })
}

async function secondsUntil(isHandled: () => unknown, fault: () => Promise<unknown>): Promise<number> {
  const from = performance.now()
  await fault()
  await until('the fault is handled', isHandled, { everyMs: 25 })
  return (performance.now() - from) / 1_000
}

const answers = (from: LabHost, address: string) => async (): Promise<boolean> =>
  (await from.exec(['ping', '-c', '1', '-W', '0.1', address])).exitCode === 0

async function loseLeader({ lab, watch }: Setting, isPowerCut: boolean): Promise<number> {
  const leader = await until('a leader', () =>
    lab.hosts.find(({ index }) => index === leaderHost(watch.view)),
  )
  const current = () => commonLeader(new Map([...watch.view].filter(([index]) => index !== leader.index)))
  const before = current()
  const hasChanged = (): boolean => ![null, before].includes(current())
  const seconds = await secondsUntil(hasChanged, () => (isPowerCut ? lab.powerOff(leader) : leader.kill9()))
  if (isPowerCut) await lab.powerOn(leader)
  await leader.startDaemon()
  return seconds
}

async function loseHolder({ lab, watch }: Setting): Promise<number> {
  const isHolder = ({ name }: LabHost): boolean =>
    watch.view.values().every(({ cluster }) => cluster.address?.holder === name)
  const holder = await until('a holder', () => lab.hosts.find(isHolder))
  const isUp = answers(lab.hosts.find((host) => host !== holder) ?? holder, ADDRESS)
  await until('the address answers', isUp)
  const seconds = await secondsUntil(isUp, () => lab.powerOff(holder))
  await lab.powerOn(holder)
  await holder.startDaemon()
  return seconds
}

async function breakMesh({ lab, watch }: Setting, run: number, command: string): Promise<number> {
  const [host, peer] = [lab.hosts[run % 3], lab.hosts[(run + 1) % 3]]
  const address = host && watch.view.get(host.index)?.self.address
  if (!host || !peer || !address) throw new Error('a machine has no mesh address')
  // The daemon checks a quiet mesh less often, but a cluster with Kubernetes always has traffic.
  peer.spawn(['ping', '-i', '0.2', '-w', '8', address])
  await until('the mesh works', answers(peer, address))
  await sleep(3_000)
  const ip = (line: string) => host.exec(['ip', ...line.split(' '), MESH_INTERFACE])
  // A ping alone proves nothing, because its reply can take the default route.
  const isRepaired = async (): Promise<boolean> =>
    (await ip('route show dev')).stdout !== '' && (await answers(peer, address)())
  const repairAfter = (line: string): Promise<number> => secondsUntil(isRepaired, () => ip(line))
  // A repair shows that a periodic check has just run, so the next fault waits for a whole interval.
  await repairAfter('route flush dev')
  return await repairAfter(command)
}
