/** Boots a simulated machine with the production unlock code, and then runs the production EncryptedDisk on it. */
import type { NodeId } from '../../src/core/base/ids.ts'
import type { Plan } from '../../src/core/plan/plan.ts'
import type { ClusterMember } from '../../src/core/status/report.ts'
import { EncryptedDisk } from '../../src/features/disk-encryption/encrypted-disk.ts'
import { unlockWithServers } from '../../src/features/disk-encryption/unlock.ts'
import type { DedicatedCall } from '../../src/host/net/rpc/call.ts'
import { DISK_PATHS, type Machine, running, TANG } from './world.ts'

/** A member with an unencrypted disk, which is always up. */
export const UNENCRYPTED = 'plain'
const SERVERS = ['a', 'b', 'c']

export const seesAlive = (machine: Machine, id: string): boolean =>
  id === machine.id || (machine.isConnected && (id === UNENCRYPTED || machine.world.machine(id).isConnected))

export async function boot(machine: Machine): Promise<void> {
  machine.world.log(machine.id, 'power on')
  machine.isOn = true
  if (await running.run(machine, unlockWithServers, DISK_PATHS, 'data', new AbortController().signal))
    startDaemon(machine)
}

export function startDaemon(machine: Machine): void {
  const { world } = machine
  const rate = world.random.between(90, 110) / 100
  const member = ({ id }: { readonly id: string }): ClusterMember =>
    ({
      id,
      name: id,
      role: SERVERS.includes(id) ? 'server' : 'agent',
      alive: seesAlive(machine, id),
    }) as ClusterMember
  world.log(machine.id, 'unlocked')
  machine.daemon ??= running.run(
    machine,
    () =>
      new EncryptedDisk({
        paths: DISK_PATHS,
        self: machine.id as NodeId,
        plan: () => machine.plan as Plan,
        members: () => machine.plan.members.map(member),
        tang() {
          if (machine.faults.has('broken-config')) return null
          return machine.usesTang ? [{ id: TANG, name: TANG }] : []
        },
        send: (id, call, request) => send(machine, id, call, request),
        clock: {
          now: () => world.now * rate + machine.monotonicOffset + machine.wallOffset,
          monotonic: () => world.now * rate + machine.monotonicOffset,
          sleep: (ms) => machine.sleep(ms),
        },
        log: (_level, event, fields) => world.log(machine.id, event, JSON.stringify(fields)),
      }),
  )
}

async function send<Q, A>(from: Machine, id: string, call: DedicatedCall<Q, A>, request: Q): Promise<A> {
  const { world } = from
  await from.sleep(id === UNENCRYPTED ? world.slowResponseMs : world.random.between(1, 300))
  if (id === UNENCRYPTED) throw Object.assign(new Error(), { name: 'UnsupportedProtocolError' })
  const to = world.machine(id)
  const handler = to.daemon?.peerCalls.find((each) => 'protocol' in each && each.protocol === call.protocol)
  const isServed =
    seesAlive(from, id) && !to.faults.has('hung-rpc') && to.plan.members.some((each) => each.id === from.id)
  const ended = new AbortController()
  let response: unknown
  if (isServed)
    void running
      .run(to, async () => handler?.run(request as never, ended.signal, from.id as NodeId))
      .catch(() => null)
      .then((result) => {
        response = result
        world.after(world.random.between(1, 300), () => ended.abort(null))
      })
  await from.sleep(call.timeoutMs, ended.signal)
  if (!response) throw new Error('the call failed')
  return call.response.parse(response)
}
