/** Does what features/volumes/core/jobs.ts has decided. */
import type { Job } from '../core/jobs.ts'
import { isAlive, type LocalVolume, machineCalled } from '../core/record.ts'
import { errorOf, VolumeError } from '../errors.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { changeRecord } from '../kubernetes/records.ts'
import { backUp } from './back-up.ts'
import { type BackupServer, livingMachine } from './backup-server.ts'
import { OrderRun } from './execute-order.ts'
import { placeOrder } from './place-order.ts'

export async function runJob(
  keeper: BackupServer,
  job: Job,
  volume: LocalVolume,
  signal: AbortSignal,
): Promise<void> {
  const { policy, record } = volume
  switch (job) {
    case 'back up':
      if (policy.method !== null)
        await backUp(keeper, volume, policy.method, { signal, isUrgent: false, say: () => undefined })
      return
    case 'retire':
      return await retire(keeper, volume, signal)
    case 'recover':
      return await recover(keeper, volume, signal).catch(async (error: unknown) => {
        if (!signal.aborted)
          await changeRecord(keeper, volume, () => ({ triedAt: Date.now(), fault: errorOf(error) }))
      })
    default:
      if (record?.order) await new OrderRun(keeper, volume, record.order, signal).run(job)
  }
}

/** Moves old copies aside. Otherwise an app would find one after a restore of the datastore to an earlier time. */
async function retire(keeper: BackupServer, volume: LocalVolume, signal: AbortSignal): Promise<void> {
  const { claim, path, record } = volume
  const { volumes } = await readInventory(keeper.api)
  for (const machine of record?.left.filter((name) => isAlive(keeper.site(), name)) ?? []) {
    const isInUse = volumes.some(
      (one) => one.path === path && [one.machine, one.record?.order?.to].includes(machine),
    )
    const aside = isInUse
      ? null
      : await keeper.call(livingMachine(keeper, machine), 'retire', { path }, signal)
    if (aside !== null) keeper.log('info', 'volume.moved-aside', { claim, machine, aside })
    await changeRecord(keeper, volume, ({ left }) => ({ left: left.filter((name) => name !== machine) }))
  }
}

/** For a volume that came with another cluster's datastore. If its machine has come along with the data, that counts. */
async function recover(keeper: BackupServer, volume: LocalVolume, signal: AbortSignal): Promise<void> {
  const { claim, machine, path } = volume
  const site = keeper.site()
  if (
    machineCalled(site, machine) !== null &&
    (await keeper.call(livingMachine(keeper, machine), 'look', { path }, signal)) === 'known'
  ) {
    await changeRecord(keeper, volume, () => ({
      cluster: site.cluster,
      since: site.now,
      triedAt: null,
      fault: null,
    }))
    return
  }
  // All volumes would go to the first machine that is ready.
  const ready = new Set((await keeper.api.nodes()).flatMap(({ name, ready }) => (ready ? name : [])))
  const awaited = site.machines.find(({ name, alive }) => alive && !ready.has(name))
  if (awaited !== undefined)
    throw new VolumeError(
      `muster waits until ${awaited.name} is ready for pods`,
      `\`muster volume restore ${claim}\` does not wait`,
    )
  await placeOrder(keeper, { kind: 'restore', claim, to: null, at: null, live: false, dryRun: false }, signal)
}
