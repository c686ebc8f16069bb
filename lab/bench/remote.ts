/** Measures remote access through a rendezvous, beside a direct connection through a forwarded port. */
import { spawn } from 'node:child_process'
import { generateKeyPairSync, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeId } from '../../src/core/base/ids.ts'
import { credentialsOf } from '../../src/host/api/remote/certificate.ts'
import {
  ANSWER_MS,
  answerSchema,
  dialRendezvous,
  HEARTBEAT_MS,
  readMessage,
  sendMessage,
} from '../../src/host/api/remote/relay-protocol.ts'
import { siteIdOf, siteProofOf } from '../../src/host/api/remote/site-key.ts'
import { peerIdOf } from '../../src/host/state/identity/peer-id.ts'
import { freePort } from '../machines/free-port.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import {
  addOffice,
  OFFICE_KEY,
  outputOf,
  REMOTE_SITE_CONFIG,
  remoteSiteWires,
} from '../machines/remote-site.ts'
import type { LabSites } from '../machines/sites.ts'
import { until } from '../machines/until.ts'
import { SLOTS_SETTINGS, slotMachines } from '../slots/slot-machines.ts'
import { makeSystem } from '../slots/system-image.ts'
import { type Figure, inSeconds, spread } from './figure.ts'
import { cpuSeconds, memory } from './process-cost.ts'
import { type Bench, type Setting, withLab } from './setting.ts'

/** The one-way delay of the site's uplink. The lab rounds it to steps of 10 ms, so the round trip is measured too. */
const DELAY_MS = 25
const UPLINK_MEGABITS = 20
const IMAGE_MEBIBYTES = 48
/** The cut lasts longer than the heartbeat timeout, so the rendezvous drops the site. */
const CUT_MS = 30_000
const SERVERS = 600

const figure = (name: string, unit: string, value: number): Figure => ({
  name,
  unit,
  samples: [value],
  target: null,
})

export async function remote(bench: Bench): Promise<Figure[]> {
  const wires = await remoteSiteWires(1, { delayMs: DELAY_MS, forwards: [7948] })
  const more = { ...REMOTE_SITE_CONFIG, os: SLOTS_SETTINGS, settle: '2s' }
  const figures = await withLab(
    bench,
    1,
    'none',
    (setting) => commands(bench, setting, wires),
    { more },
    wires,
  )
  return [...figures, ...(await waitingServers(bench))]
}

async function commands({ runs, say }: Bench, { lab }: Setting, wires: LabSites): Promise<Figure[]> {
  const [server] = lab.hosts
  if (server === undefined) throw new Error('the lab has no machine')
  const site = await addOffice(lab)
  const imageOf = (version: string, size?: number) =>
    makeSystem(join(lab.directory, `shared/${version}.img`), { version, diesOn: [] }, size)
  const machines = slotMachines({ lab, system: imageOf('v1') })
  await machines.start(server)
  await machines.stop()
  await server.untilStatus(
    'the cluster forms',
    ({ cluster }) => cluster.state === 'formed' && cluster.leader !== null,
    120_000,
  )
  await site.authorize(server)
  await outputOf(
    site.muster(['context', 'add', 'direct', wires.publicAddressOf(0), '--key', OFFICE_KEY, '--yes']),
  )
  const timed = async (context: string, ...args: string[]): Promise<number> => {
    const from = performance.now()
    await outputOf(site.muster(['--cluster', context, ...args], { timeoutMs: 600_000 }))
    return (performance.now() - from) / 1_000
  }
  const [direct, relayed]: [number[], number[]] = [[], []]
  for (let run = 0; run < Math.max(runs, 9); run++) {
    direct.push(await timed('direct', 'status'))
    relayed.push(await timed('shop', 'status'))
  }
  const sockets = await outputOf(site.rendezvous.exec(['ss', '-Htni', 'sport = 4002']))
  const figures = [
    figure('remote: shortest round trip to the site', 'ms', Number(/minrtt:([\d.]+)/.exec(sockets)?.[1])),
    inSeconds('remote: status, direct', direct),
    inSeconds('remote: status, relayed', relayed, spread(direct).median + 0.5),
  ]
  await lab.slow([server], UPLINK_MEGABITS)
  const sentMebibytes = (): number => (site.office.bytes()?.sent ?? 0) / 2 ** 20
  for (const [context, path] of [
    ['direct', 'direct'],
    ['shop', 'relayed'],
  ] as const) {
    say(`remote: ${path} upload`)
    imageOf(path, IMAGE_MEBIBYTES * 2 ** 20)
    const before = sentMebibytes()
    const cutHalfway = async (): Promise<void> => {
      await until('half of the image is sent', () => sentMebibytes() - before > IMAGE_MEBIBYTES / 2 || null, {
        timeoutMs: 120_000,
        everyMs: 100,
      })
      await lab.cut([server], [site.rendezvous, site.office])
      await sleep(CUT_MS)
      await lab.heal()
    }
    const [seconds] = await Promise.all([
      timed(context, 'upgrade', `${SHARED_PATH}/${path}.img`, '--dry-run', '--accept-downtime'),
      cutHalfway(),
    ])
    const name = `remote: ${IMAGE_MEBIBYTES} MiB with a ${CUT_MS / 1_000} s cut, ${path}`
    figures.push(inSeconds(name, [seconds]), figure(`${name}: sent`, 'MiB', sentMebibytes() - before))
  }
  return figures
}

/** Registers servers at a real rendezvous. They speak the real protocol, but share this process and one address. */
async function waitingServers({ program }: Bench): Promise<Figure[]> {
  await using state = await mkdtempDisposable(join(tmpdir(), 'muster-bench-rendezvous-'))
  const at = { host: '127.0.0.1', port: await freePort() }
  const [file = '', ...args] = program.argv
  const flags = `--listen ${at.host}:0 --remote-port ${at.port} --max-machines-per-address ${SERVERS}`.split(
    ' ',
  )
  using rendezvous = spawn(file, [...args, 'rendezvous', '--state', state.path, ...flags])
  await once(rendezvous.stdout, 'data', { signal: AbortSignal.timeout(60_000) })
  const { pid = 0 } = rendezvous
  const empty = memory(pid).rss
  using cleanup = new DisposableStack()
  let lost = 0
  for (let i = 0; i < SERVERS; i++) {
    const { privateKey } = generateKeyPairSync('ed25519')
    const [id, psk] = [peerIdOf(privateKey) as NodeId, randomBytes(32)]
    const announcement = { keys: [id], sites: [{ site: siteIdOf(psk), proof: siteProofOf(psk, id) }] }
    const socket = await dialRendezvous(
      at,
      await credentialsOf(privateKey),
      { kind: 'register', announcement },
      AbortSignal.timeout(ANSWER_MS),
    )
    cleanup.defer(() => socket.destroy())
    await readMessage(socket, answerSchema, ANSWER_MS)
    socket.on('data', () => undefined).once('close', () => lost++)
    cleanup.use(setInterval(() => sendMessage(socket, {}), HEARTBEAT_MS))
  }
  const [before, idleMs] = [cpuSeconds(pid), 3 * HEARTBEAT_MS]
  await sleep(idleMs)
  if (lost > 0) throw new Error(`the rendezvous dropped ${lost} servers`)
  return [
    figure('rendezvous: resident memory, empty', 'MiB', empty),
    figure(`rendezvous: resident memory, ${SERVERS} servers`, 'MiB', memory(pid).rss),
    figure(
      `rendezvous: CPU, ${SERVERS} servers`,
      '% of a core',
      ((cpuSeconds(pid) - before) * 100_000) / idleMs,
    ),
  ]
}
