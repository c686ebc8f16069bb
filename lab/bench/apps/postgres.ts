/** The CloudNativePG example, with a client that writes numbered rows. */
import * as z from 'zod'
import { example, withChartFrom } from '../../k3s/charts.ts'
import type { LabHost } from '../../machines/host.ts'
import type { Figure } from '../figure.ts'
import { holderOf, rowsLost } from './outage.ts'
import { eventually, type Shop } from './shop.ts'

const PRIMARY = 'cnpg.io/instanceRole'
/** As books-rw, but at the shared address. */
const FOR_CUSTOMER = `apiVersion: v1
kind: Service
metadata: {name: books-lan, namespace: default}
spec: {type: LoadBalancer, selector: {${PRIMARY}: primary}, ports: [{port: 5432}]}
`
const Whole = z.object({
  status: z.object({ readyInstances: z.literal(3), phase: z.literal('Cluster in healthy state') }),
})
const Secret = z.object({ data: z.object({ password: z.string() }) })
const Pod = z.object({ spec: z.object({ nodeName: z.string() }) })

const sql = (shop: Shop, text: string): Promise<string> =>
  shop.kubectl(['exec', 'service/books-rw', '-c', 'postgres', '--', 'psql', 'app', '-Atc', text])

export async function openBooks(shop: Shop, chart: string): Promise<void> {
  await shop.apply('postgres-operator', withChartFrom('postgres-operator', chart))
  await eventually('the operator runs', () => operatorsMachine(shop))
  await shop.apply('postgres', `${example('postgres')}---\n${FOR_CUSTOMER}`)
  await primaryOf(shop)
  await sql(shop, 'set role app; create table sales (at bigint)')
  const { data } = await shop.read('/api/v1/namespaces/default/secrets/books-app', Secret)
  await shop.addCustomer(['books'], { PGPASSWORD: atob(data.password) })
}

/** Once all three instances are ready. */
export const primaryOf = (shop: Shop): Promise<LabHost> =>
  eventually('PostgreSQL is healthy', async () => {
    await shop.read('/apis/postgresql.cnpg.io/v1/namespaces/default/clusters/books', Whole)
    return shop.serverCalled((await shop.machinesOf(`${PRIMARY}=primary`)).join())
  })

export async function operatorsMachine(shop: Shop): Promise<string> {
  const pod = await holderOf(shop, 'db9c8771.cnpg.io', 'cnpg-system')
  return (await shop.read(`/api/v1/namespaces/cnpg-system/pods/${pod}`, Pod)).spec.nodeName
}

export const booksRowsLost = (shop: Shop): Promise<Figure[]> =>
  rowsLost(shop, 'books', () => sql(shop, 'select at from sales'))
