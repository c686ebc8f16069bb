/**
 * A volume's machine and its standby in one process, each with its own file system. Both machines use the same paths in
 * a real cluster. Here the link between them replaces `disk` with `server/apps` in each path.
 */
import { randomUUID } from 'node:crypto'
import { basename, join } from 'node:path'
import type { NodeId } from '../../src/core/base/ids.ts'
import { VolumeMachine } from '../../src/features/volumes/machine/volume-machine.ts'
import { type CopyJob, StandbyCopies } from '../../src/features/volumes/standby/copies.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import type { DedicatedHandler } from '../../src/host/net/rpc/call.ts'
import type { PeerClient } from '../../src/host/net/rpc/peers.ts'
import { STOP_FILE_SYSTEM } from '../machines/disk.ts'
import { createRig, PACE } from './rig.ts'

export type StandbyRig = Awaited<ReturnType<typeof createStandbyRig>>

const STANDBY = { id: 'b', name: 'rack-2', address: '127.0.0.1', isServer: true, alive: true, isReady: true }

/** Carries a call to the standby. A test replaces it to lose, delay or repeat messages. */
type Link = (name: string, deliver: () => Promise<unknown>, request: unknown) => Promise<unknown>

export async function createStandbyRig(options: Parameters<typeof createRig>[0] = {}) {
  const rig = await createRig(options)
  const { scratch, cgroups } = rig
  const clock = options.clock ?? SYSTEM_CLOCK
  const translate = (value: unknown, from: string, to: string): unknown =>
    JSON.parse(JSON.stringify(value).replaceAll(`${scratch}/${from}/`, `${scratch}/${to}/`))
  const onStandby = (path: string): string => translate(path, 'disk', 'server/apps') as string

  const send: PeerClient['send'] = async (_, call, request, signal) => {
    const deliver = async (): Promise<unknown> => {
      const handlers = pair.standby.copies.peerCalls as DedicatedHandler[]
      const handler = handlers.find(({ protocol }) => protocol === call.protocol)
      const parsed = call.request.parse(translate(request, 'disk', 'server/apps'))
      return translate(await handler?.run(parsed as never, signal, 'a' as NodeId), 'server/apps', 'disk')
    }
    return call.response.parse(await pair.link(call.protocol.split('/')[3] ?? '', deliver, request))
  }

  function startDaemon(machine: VolumeMachine) {
    const copies = new StandbyCopies({
      machine,
      send,
      clock,
      cgroups,
      host: () => STANDBY.address,
      acceptedPaths: (pairing) => (pairing === pair.acceptedPairing ? pair.paths.map(onStandby) : null),
    })
    return { machine, copies }
  }
  const startStandby = () => startDaemon(new VolumeMachine(join(scratch, 'server', 'state'), cgroups, clock))

  const pair = {
    ...rig,
    onStandby,
    paths: [rig.path],
    pairing: 'first',
    acceptedPairing: 'first' as string | null,
    link: ((_, deliver) => deliver()) as Link,
    sender: startDaemon(rig.machine),
    standby: startStandby(),

    job: (): CopyJob => ({ pairing: pair.pairing, paths: pair.paths, to: STANDBY, pauseMs: 60_000 }),
    pass: (signal = PACE.signal): ReturnType<StandbyCopies['send']> =>
      pair.sender.copies.send(pair.job(), signal),

    newPairing(): void {
      pair.pairing = randomUUID()
      pair.acceptedPairing = pair.pairing
    },
    restartSender(): void {
      pair.sender = startDaemon(rig.machine)
    },
    restartStandby(): void {
      pair.standby = startStandby()
    },

    /** Drops everything that the standby has not synced, and restarts it. */
    async cutStandbyPower(): Promise<void> {
      // The image is copied, because another test's mount namespace can keep the stopped file system alive.
      await rig.sh(`mountpoint -q server; ${STOP_FILE_SYSTEM} <server; umount server
        cp server.img next.img; mv next.img server.img; mount -o loop server.img server`)
      pair.restartStandby()
    },

    /** Returns the directory of a volume's standby copy, without staging it. */
    copyOf: (path = rig.path): Promise<string> =>
      rig.sh(`realpath -e server/apps/.muster/${basename(path)}/standby/*[0-9]/*`),

    stagedCopyOf: (path: string, order: string): string =>
      join(scratch, 'server/apps/.muster', basename(path), 'incoming', order, basename(path)),

    /** Puts a volume's standby copy in place as a failover does, and returns its directory. */
    async takeOver(path = rig.path): Promise<string> {
      const request = { path: onStandby(path), order: randomUUID() }
      await pair.standby.copies.store.stage(pair.pairing, request.path, request.order, PACE.signal)
      await pair.standby.machine.handlers.swap(request, PACE.signal)
      return request.path
    },
  }
  return pair
}
