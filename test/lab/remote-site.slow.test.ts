/** An office manages three real daemons behind a symmetric NAT through a rendezvous. */
import { expect, it } from 'vitest'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import {
  addOffice,
  OFFICE_KEY,
  outputOf,
  REMOTE_SITE_CONFIG,
  RENDEZVOUS,
  remoteSiteWires,
} from '../../lab/machines/remote-site.ts'
import { deriveKeys, parseToken } from '../../src/core/base/token.ts'
import { siteIdOf } from '../../src/host/api/remote/site-key.ts'
import { createCluster, PATIENCE_MS, startAll, untilReady, untilSeen } from './cluster.ts'

it('a site behind NAT stays reachable, and errors name the failed part', {
  timeout: 4 * PATIENCE_MS,
}, async ({ onTestFinished, annotate }) => {
  const wires = await remoteSiteWires(3)
  const cluster = await createCluster({ name: 'site', hosts: 3, wires, more: REMOTE_SITE_CONFIG })
  const { lab } = cluster
  onTestFinished(() => lab.destroy(), PATIENCE_MS)
  const servers = [...lab.hosts]
  const site = await addOffice(lab)
  const shop = (...args: string[]) => site.muster(['--cluster', 'shop', ...args])
  const untilStatus = async (what: string, text: RegExp, context = 'shop'): Promise<void> => {
    const from = performance.now()
    await untilSeen(servers, what, async () => {
      const { stdout, stderr } = await site.muster(['--cluster', context, 'status'])
      expect(stdout + stderr).toMatch(text)
      return true
    })
    await annotate(`${what}: ${Math.round(performance.now() - from)} ms`)
  }
  await startAll(servers)
  await untilReady(servers)
  const key = await site.authorize(cluster.host(1))
  expect(await outputOf(shop('logs', cluster.host(2).name, '--lines', '200'))).toContain('remote.registered')
  await outputOf(shop('support', '/run/support.tar.gz'))

  const dashboard = `muster --cluster shop dashboard > /run/url & until grep -q http /run/url; do sleep 1; done
    path=$(curl -sSf -c /run/cookies "$(cat /run/url)" | cut -d '"' -f 6)
    curl -sSf -b /run/cookies "$(cut -d / -f 1-3 /run/url)$path"; kill $!`
  expect(
    await outputOf(
      site.office.exec(['sh', '-c', `PATH=$PATH:${SHARED_PATH}; ${dashboard}`], { env: site.env }),
    ),
  ).toContain(cluster.host(3).name)

  // The context of `image build` has no members, and its direct address does not work from the office.
  const id = siteIdOf(deriveKeys(parseToken(cluster.token)).psk.reveal())
  const built = { addresses: ['192.168.1.200'], rendezvous: [RENDEZVOUS], site: id, key: OFFICE_KEY }
  await site.office.exec(['tee', '-a', site.env.MUSTER_CONTEXTS], {
    input: `  built: ${JSON.stringify(built)}\n`,
  })
  await outputOf(shop('token', 'rotate', '--yes'))
  expect(await outputOf(site.muster(['--cluster', 'built', 'status']))).toContain('3 of 3 machines')

  await wires.readdress(0)
  await untilStatus('the site has a new public address', /3 of 3 machines/)
  await site.killRendezvous()
  expect((await shop('status')).stderr).toContain('the rendezvous is unavailable')
  await site.startRendezvous()
  await untilStatus('the rendezvous has restarted', /3 of 3 machines/)
  await untilSeen(servers, 'all servers have registered again', async () => {
    const sockets = await outputOf(
      site.rendezvous.exec(['ss', '-Htn', 'state', 'established', 'sport = 4002']),
    )
    return sockets.split('\n').length === servers.length || null
  })

  const { self } = JSON.parse(await outputOf(shop('status', '--json'))) as { self: { name: string } }
  const [carrier = cluster.host(1), other = cluster.host(2)] = servers.toSorted(
    (a, b) => Number(b.name === self.name) - Number(a.name === self.name),
  )
  await lab.powerOff(carrier)
  const cutAt = performance.now()
  await outputOf(shop('status'))
  expect(performance.now() - cutAt).toBeLessThan(15_000)
  await annotate(`the next command after the loss of its server: ${Math.round(performance.now() - cutAt)} ms`)

  await lab.cut([other], [site.rendezvous])
  expect((await shop('status')).stderr).toContain('shop has stopped answering the rendezvous')
  await untilStatus('the uplink is down', /built is offline: last seen .* ago/, 'built')
  expect(await outputOf(site.muster(['sites']))).toContain('shop is offline: last seen')
  await lab.heal()
  await untilStatus('the uplink is back', /2 of 3 machines/)

  await outputOf(other.muster(['operator', 'remove', key, '--yes']))
  await untilStatus('the key was removed', /shop is online, but this key is not authorized/)
})
