/** Injects faults around the example till, and reports what its customers saw. Each fault is repaired afterwards. */
import { loadavg } from 'node:os'
import { rolesOf } from '../bench/apps/outage.ts'
import { k3sProcess } from '../bench/process-cost.ts'
import { type LabHost, outputOf } from '../machines/host.ts'
import type { Sale } from './client.ts'
import type { Customer } from './customer.ts'
import type { Protection, Row, Till } from './till.ts'

/** Kubernetes marks a Node as not ready after 50 s, and the lease of a volume lasts 30 s. */
const PAST_ALL_TIMEOUTS_MS = 60_000

export interface Failover {
  /** The time from the fault to the first row that the new pod has acknowledged. */
  readonly downtimeS: number
  /** The acknowledged rows that the new database lacks. */
  readonly lost: readonly Sale[]
  /** The time between the oldest and the newest lost row. */
  readonly lostS: number
  /** The lost rows that the set-aside copy lacks too. */
  readonly vanished: readonly Sale[]
  /** The time from the old pod's last row, on its own disk, to the new pod's first. Two writers make it negative. */
  readonly writerGapS: number
  /** The time from the new pod's first row until the third machine had a copy. */
  readonly newStandbyS: number
}

export interface Disturbance {
  readonly longestGapS: number
  readonly lost: readonly Sale[]
  /** The pods that have acknowledged rows. */
  readonly pods: readonly string[]
}

const missingFrom = (rows: readonly Row[], sales: readonly Sale[]): Sale[] => {
  const items = new Set(rows.map(({ item }) => item))
  return sales.filter(({ item }) => !items.has(item))
}

/** The claim stays at risk while one of three servers is absent, but it gets a new standby. */
const untilCopiedElsewhere = (till: Till): Promise<unknown> =>
  till.eventually('another machine has a copy', async () => {
    const { failover } = await till.volume()
    return failover?.copyAgeMs != null && !till.absent.has(till.shop.serverCalled(failover.standby ?? ''))
  })

export async function cutPower(till: Till): Promise<Failover> {
  const before = await till.untilWell()
  const { shop } = till
  using customer = await till.customer()
  till.say(
    `power cut of ${before.machine.name}, which has ${(await rolesOf(shop, before.machine)) || 'no other role'}`,
  )

  return await failOver(till, before, [customer], {
    inject: () => shop.lab.powerOff(before.machine),
    repair: () => shop.powerOn(before.machine),
  })
}

/** A second customer on the disconnected machine writes for as long as the old pod lets it. */
export async function disconnect(till: Till, daemon: 'runs' | 'is killed'): Promise<Failover> {
  const before = await till.untilWell()
  const { machine } = before
  const { lab } = till.shop
  using customer = await till.customer()
  using localCustomer = await till.localCustomer(machine)
  till.say(`disconnection of ${machine.name}, whose daemon ${daemon}`)

  return await failOver(till, before, [customer, localCustomer], {
    async inject() {
      if (daemon === 'is killed') await machine.kill9()
      await lab.cut(
        [machine],
        lab.hosts.filter((host) => host !== machine),
      )
    },
    async repair() {
      await lab.heal()
      if (!machine.running) await machine.startDaemon()
    },
  })
}

async function failOver(
  till: Till,
  { machine }: Protection,
  customers: readonly [Customer, ...Customer[]],
  fault: Record<'inject' | 'repair', () => Promise<void>>,
): Promise<Failover> {
  const [customer] = customers
  // Let several copies pass, and let the fault strike at a random point between two of them.
  const { pod: oldPod } = await customer.untilAcknowledged(Date.now() + 20_000 + 10_000 * Math.random())

  const from = Date.now()
  till.absent.add(machine)
  await fault.inject()
  const first = await till.eventually('another pod serves', () =>
    customer.acknowledged(from).find(({ pod }) => pod !== oldPod),
  )
  const downtimeS = (first.endedAt - from) / 1_000
  till.say(`  serves again after ${downtimeS} s, at a load of ${loadavg()[0]}`)
  await untilCopiedElsewhere(till)
  const newStandbyS = (Date.now() - first.endedAt) / 1_000

  await fault.repair()
  const oldRows = await till.takeSetAsideRows(machine)
  await till.untilWell()

  const sales = customers.flatMap((each) => each.acknowledged()).sort((a, b) => a.endedAt - b.endedAt)
  const rows = await till.rows()
  const lost = missingFrom(rows, sales)
  const lostS = ((lost.at(-1)?.endedAt ?? 0) - (lost[0]?.endedAt ?? 0)) / 1_000
  const lastOldAt = Math.max(oldRows.at(-1)?.at ?? 0, sales.findLast(({ pod }) => pod === oldPod)?.at ?? 0)
  const writerGapS = ((rows.find(({ pod }) => pod === first.pod)?.at ?? 0) - lastOldAt) / 1_000

  till.say(
    `  lost ${lost.length} rows of ${lostS} s; no writer for ${writerGapS.toFixed(1)} s; a new standby after ${newStandbyS} s`,
  )
  return { downtimeS, lost, lostS, vanished: missingFrom(oldRows, lost), writerGapS, newStandbyS }
}

/** Reports what the customer saw during an operation, and until the cluster was well again. */
async function disturb(
  till: Till,
  customer: Customer,
  operation: () => Promise<unknown>,
): Promise<Disturbance> {
  const from = Date.now()
  await operation()
  await till.untilWell()
  await customer.untilAcknowledged(Date.now())

  const sales = customer.acknowledged()
  const longestGapS = customer.longestGapS(from)
  const lost = missingFrom(await till.rows(), sales)
  till.say(
    `  longest gap ${longestGapS} s, ${lost.length} of ${sales.length} rows lost, at a load of ${loadavg()[0]}`,
  )
  return { longestGapS, lost, pods: [...new Set(sales.flatMap(({ pod }) => pod ?? []))] }
}

export async function cutStandbyPower(till: Till): Promise<Disturbance> {
  const { standby } = await till.untilWell()
  using customer = await till.customer()
  till.say(
    `power cut of the standby ${standby.name}, which has ${(await rolesOf(till.shop, standby)) || 'no other role'}`,
  )

  return await disturb(till, customer, async () => {
    const from = Date.now()
    till.absent.add(standby)
    await till.shop.lab.powerOff(standby)
    await untilCopiedElsewhere(till)
    await customer.untilAcknowledged(from + PAST_ALL_TIMEOUTS_MS)
    await till.shop.powerOn(standby)
  })
}

/** Restarts each daemon, which includes an election, and then k3s on the volume's machine. */
export async function restartEverything(till: Till): Promise<Disturbance> {
  const { machine } = await till.untilWell()
  using customer = await till.customer()
  till.say(`restart of all daemons, and of k3s on ${machine.name}`)

  return await disturb(till, customer, async () => {
    await till.shop.restartDaemons(null)

    const from = Date.now()
    const starts = (): number => machine.log().split('datastore.started').length
    const earlierStarts = starts()
    process.kill(await k3sProcess(machine), 'SIGTERM')
    await till.eventually('k3s starts again', () => starts() > earlierStarts)
    await customer.untilAcknowledged(from + PAST_ALL_TIMEOUTS_MS)
  })
}

export async function drain(till: Till): Promise<Disturbance> {
  const { machine } = await till.untilWell()
  using customer = await till.customer()
  till.say(`drain of ${machine.name}`)

  return await disturb(till, customer, () =>
    outputOf(machine.muster(['run', '--drain', '--yes', '--', 'true'], { timeoutMs: 600_000 })),
  )
}

/** Makes one machine the leader, the holder of the shared address, and the volume's machine. */
export async function gatherRoles(till: Till): Promise<void> {
  const { shop } = till
  const roles = async (): Promise<Record<'leader' | 'holder', LabHost>> => {
    await till.untilWell()
    return await till.eventually('there is a leader and a holder', () => {
      const { cluster, nodes } = shop.status()
      const leader = nodes.find(({ id }) => id === cluster.leader)?.name
      return { leader: shop.serverCalled(leader), holder: shop.serverCalled(cluster.address?.holder ?? '') }
    })
  }

  for (let attempt = 0; attempt < 20; attempt++) {
    const { leader, holder } = await roles()
    if (leader === holder) {
      if ((await till.volume()).machine === leader.name) return
      const { machine } = await till.untilProtected()
      await till.muster('volume', 'move', 'till', '--to', leader.name, '--yes')
      await till.takeSetAsideRows(machine)
      continue
    }

    // A restart passes the leadership on. The address stays where it is.
    await leader.stop()
    await till.eventually('another server leads', () =>
      shop.status().nodes.some(({ id, name }) => id === shop.status().cluster.leader && name !== leader.name),
    )
    await leader.startDaemon()
  }
  throw new Error('no machine has gathered all roles')
}
