/** Runs config/examples/till.yaml on three servers with the real k3s, with a customer at the shared address. */
import { join } from 'node:path'
import * as z from 'zod'
import { type ListedVolume, listingSchema } from '../../src/features/volumes/core/listing.ts'
import { ADDRESS, type RealParts, Shop } from '../bench/apps/shop.ts'
import { type Bench, withLab } from '../bench/setting.ts'
import { IMAGES_PATH, WITH_ADD_ONS } from '../k3s/with-add-ons.ts'
import { getJson } from '../machines/api.ts'
import { type LabHost, outputOf } from '../machines/host.ts'
import { DISK_PATH } from '../machines/lab-machine.ts'
import { until } from '../machines/until.ts'
import { Customer } from './customer.ts'
import { TILL_EXAMPLE, writeTillImage } from './image.ts'

const CLAIM = 'default/till'
const TIMEOUT_MS = 420_000

const Pods = z.object({ items: z.array(z.object({ status: z.object({ podIP: z.string().optional() }) })) })
const Rows = z.array(z.object({ item: z.string(), at: z.number(), pod: z.string() }))
export type Row = z.infer<typeof Rows>[number]

export interface Protection {
  readonly machine: LabHost
  readonly standby: LabHost
  readonly path: string
}

export class Till {
  readonly shop: Shop
  readonly say: Bench['say']
  readonly #customerHost: LabHost
  /** The machines that are powered off or disconnected, or have no daemon. */
  readonly absent = new Set<LabHost>()

  constructor(shop: Shop, customerHost: LabHost, say: Bench['say']) {
    this.shop = shop
    this.say = say
    this.#customerHost = customerHost
  }

  /** Starts a customer on a machine outside the cluster, and waits until the till serves it. */
  customer(): Promise<Customer> {
    return served(new Customer(this.#customerHost, ADDRESS))
  }

  /** Starts a customer on the pod's own machine, which needs neither the network nor the shared address. */
  async localCustomer(machine: LabHost): Promise<Customer> {
    const { items } = await this.shop.read('/api/v1/pods?labelSelector=app%3Dtill', Pods)
    return await served(new Customer(machine, items[0]?.status.podIP ?? ''))
  }

  get server(): LabHost {
    return this.shop.serverCalled(this.shop.machines.find((host) => !this.absent.has(host))?.name)
  }

  muster(...words: string[]): Promise<string> {
    return outputOf(this.server.muster(words, { timeoutMs: TIMEOUT_MS }))
  }

  async volume(): Promise<ListedVolume> {
    const answer = await getJson(this.server.access.socket(), '/v1/volumes/local?brief=1', 30_000)
    const volume = listingSchema.safeParse(answer).data?.volumes.find(({ claim }) => claim === CLAIM)
    if (volume === undefined) throw new Error(`${CLAIM} is not listed: ${JSON.stringify(answer)}`)
    return volume
  }

  eventually<T>(what: string, look: () => T | Promise<T>) {
    const describe = async (): Promise<string> => {
      const outputs = await Promise.all(
        [['status'], ['volume', 'list']].map((words) => this.server.muster(words)),
      )
      return outputs.map(({ stdout, stderr }) => `${stdout}${stderr}`).join('\n')
    }
    return until(what, look, { timeoutMs: TIMEOUT_MS, everyMs: 2_000, describe })
  }

  /** Waits until the claim has a standby that is present, and is not at risk. */
  untilProtected(): Promise<Protection> {
    return this.eventually('the claim is protected', async () => {
      const { machine, path, failover } = await this.volume()
      if (failover?.standby == null || failover.risk !== null) return null

      const standby = this.shop.serverCalled(failover.standby)
      return !this.absent.has(standby) && { machine: this.shop.serverCalled(machine), standby, path }
    })
  }

  /** Waits until all machines are ready again, and the claim is protected. */
  async untilWell(): Promise<Protection> {
    await this.shop.untilWell()
    this.absent.clear()
    return await this.untilProtected()
  }

  /** Returns the rows of the live database. */
  async rows(): Promise<Row[]> {
    const { machine, path } = await this.eventually('the volume is listed', () => this.volume())
    return await rowsIn(this.shop.serverCalled(machine), path)
  }

  /** Waits until the machine has set its outdated directory aside, returns its rows, and discards it. */
  async takeSetAsideRows(machine: LabHost): Promise<Row[]> {
    const path = await this.eventually(`${machine.name} has set its data aside`, async () => {
      const { copies } = JSON.parse(await this.muster('volume', 'list', '--set-aside', '--json'))
      return (copies as { machine: string; path: string }[]).find((copy) => copy.machine === machine.name)
        ?.path
    })
    await this.eventually('the status mentions the copy', async () =>
      (await this.muster('status')).includes(path),
    )

    const output = `${DISK_PATH}/set-aside`
    const get = ['volume', 'get', CLAIM, '.', '--from', `${machine.name}:${path}`, '--output', output]
    // The copy's own machine reads it fastest. Kubernetes may not answer in time while that machine catches up.
    await this.eventually('the copy is read', () => outputOf(machine.muster(get, { timeoutMs: TIMEOUT_MS })))
    const rows = await rowsIn(machine, output)
    await outputOf(machine.exec(['rm', '-r', output]))
    await this.eventually('the copy is discarded', () =>
      this.muster('volume', 'discard', machine.name, path, '--yes'),
    )
    return rows
  }

  /** Fills the database with stock. Each later sale also updates a random row of it, so that all of the file changes. */
  async growTo(megabytes: number): Promise<void> {
    const { machine, path } = await this.eventually('the volume is listed', () => this.volume())
    const batch = `insert into stock(n, filler) select 0, randomblob(990) from generate_series(1, 10000)
      where (select coalesce(max(id), 0) from stock) < ${1_000 * megabytes};`
    const script = `create table if not exists stock(id integer primary key, n, filler);
      create trigger if not exists sold after insert on sales begin
        update stock set n = n + 1 where id = (select 1 + abs(random()) % max(id) from stock);
      end;
      ${`${batch}\n`.repeat(megabytes / 10)}
      pragma wal_checkpoint(truncate);`
    await sqlite(this.shop.serverCalled(machine), path, script)
  }
}

async function served(customer: Customer): Promise<Customer> {
  await customer.untilAcknowledged(0)
  return customer
}

const sqlite = (host: LabHost, directory: string, input: string): Promise<string> =>
  outputOf(
    host.exec(['sqlite3', '-bail', '-cmd', '.timeout 60000', `${directory}/till.db`], {
      input,
      timeoutMs: TIMEOUT_MS,
    }),
  )

async function rowsIn(host: LabHost, directory: string): Promise<Row[]> {
  const verdict = await sqlite(host, directory, 'pragma integrity_check;')
  if (verdict !== 'ok') throw new Error(`the database in ${directory} on ${host.name} is corrupt: ${verdict}`)

  const json = await sqlite(host, directory, '.mode json\nselect item, 1000 * at as at, pod from sales;')
  return Rows.parse(JSON.parse(json || '[]'))
}

export function withTill<T>(
  bench: Pick<Bench, 'program' | 'say'>,
  parts: RealParts,
  use: (till: Till) => Promise<T>,
): Promise<T> {
  const options = { more: { address: ADDRESS }, settings: { bin: parts.k3s, args: WITH_ADD_ONS } }

  return withLab(
    bench,
    3,
    'k3s',
    async (setting) => {
      const { lab } = setting
      const archive = join(lab.directory, 'till.tar')
      await writeTillImage(archive)
      for (const host of lab.hosts) await outputOf(host.exec(['install', '-D', '-t', IMAGES_PATH, archive]))

      const shop = new Shop(setting, parts)
      await shop.start()
      await shop.apply('till', TILL_EXAMPLE)
      const customerHost = await lab.addHost()
      lab.boostCpu(customerHost)
      await shop.untilWell()
      return await use(new Till(shop, customerHost, bench.say))
    },
    options,
  )
}
