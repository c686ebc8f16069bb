import { expect, it } from 'vitest'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { atLeast, defined } from '../defined.ts'
import { sh, systemdSite, typeFromHint, untilHealthy, untilStatus } from './systemd-site.ts'

const CONFIG = '/etc/muster/muster.yaml'

const untilFirstProblem = (machine: DebianMachine, code: string): Promise<StatusDocument> =>
  untilStatus(machine, code, ({ problems }) => problems[0]?.code === code)

async function startAll(machines: readonly DebianMachine[]): Promise<StatusDocument[]> {
  for (const machine of machines) await sh(machine, 'systemctl start muster')
  return await Promise.all(machines.map(untilHealthy))
}

it.each([
  ['three servers are wiped in turn', 3],
  ['the only server of two machines is wiped', 2],
])('the hint forms a new cluster after %s', async (_, hosts) => {
  const machines = await systemdSite({ name: 'wiped', hosts })
  const before = await startAll(machines)
  const old = defined(before[0]).cluster.id
  for (const server of machines.filter((_, i) => before[i]?.self.role === 'server')) {
    await sh(
      server,
      'systemctl stop muster; muster reset --yes; rm -r /var/lib/muster; systemctl start muster',
    )
    await untilStatus(server, 'it has learnt the old cluster', ({ cluster }) => cluster.id === old)
  }
  const stuck = await Promise.all(
    machines.map((machine) => untilFirstProblem(machine, 'cluster.servers-wiped')),
  )
  expect(stuck.map(({ distribution }) => distribution.healthy)).not.toContain(true)

  const { hint } = defined(stuck[0]?.problems[0])
  for (const machine of machines) await typeFromHint(machine, hint, /reset/)
  for (const machine of machines) await typeFromHint(machine, hint, /start/)
  const ids = (await Promise.all(machines.map(untilHealthy))).map(({ cluster }) => cluster.id)
  expect(new Set(ids).size).toBe(1)
  expect(ids).not.toContain(old)
})

it('a machine that was given another site’s token says so, and both ways of its hint work without touching that site', async () => {
  const [site, moved] = atLeast(2, await systemdSite({ name: 'token', hosts: 2, expect: 1 }))
  await sh(
    moved,
    `token=$(muster token new --expect 1 --network other); sed -i "s/muster1.*/$token/" ${CONFIG}; cp ${CONFIG} /root/old`,
  )
  const [siteId, oldId] = (await startAll([site, moved])).map(({ cluster }) => cluster.id)
  await sh(moved, `sed 's/muster1.*/${await sh(site, 'muster token pin')}/' ${CONFIG} >/root/new`)
  const useToken = (file: string): Promise<string> =>
    sh(moved, `cp /root/${file} ${CONFIG}; systemctl restart muster`)

  await useToken('new')
  await untilFirstProblem(moved, 'token.other-cluster')
  await useToken('old')
  expect((await untilHealthy(moved)).cluster.id).toBe(oldId)

  await useToken('new')
  const { problems } = await untilFirstProblem(moved, 'token.other-cluster')
  expect([...(await untilHealthy(site)).problems, ...problems].map(({ code }) => code)).not.toContain(
    'genesis.conflict',
  )
  await typeFromHint(moved, defined(problems[0]).hint, /systemctl/)
  expect((await untilHealthy(moved)).cluster.id).toBe(siteId)
})
