/** A remote operator manages three real daemons behind a symmetric NAT through a rendezvous. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { assert, expect, it } from 'vitest'
import type { Lab } from '../../lab/machines/lab.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import {
  addOffice,
  outputOf,
  REMOTE_SITE_CONFIG,
  remoteSiteTopology,
} from '../../lab/machines/remote-site.ts'
import { grantOperatorAccess } from '../../src/cli/image/access.ts'
import { buildRemoteAccess, FirstContext, saveRelayedContext } from '../../src/cli/image/first-context.ts'
import { readClusterAccess } from '../../src/cli/image/serve.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { createCluster, startAll, untilReady, untilSeen } from './cluster.ts'

/**
 * Saves contexts with the code of `image build` and of `image serve`, in separate files. The lab's machines get the
 * cloud-config that would go into the image.
 */
async function prepareInOffice(lab: Lab) {
  const personWith = (file: string) => ({
    sudoAccount: null,
    contextsPath: join(lab.directory, 'office', file),
  })
  const [built, served] = [personWith('built.yaml'), personWith('served.yaml')]
  const file = join(lab.directory, 'shared/muster.yaml')
  lab.share('muster.yaml', `#cloud-config\n${readFileSync(file, 'utf8')}`)
  const { config, text } = readDiskConfig(file, false, {})
  const admitted = await grantOperatorAccess(built, config, text)
  await saveRelayedContext(built, buildRemoteAccess(config), admitted.keyFile)
  lab.share('muster.yaml', admitted.text)
  const access = readClusterAccess(file, expect.unreachable)
  assert(access)
  await new FirstContext(served, access).start()
  return { built: built.contextsPath, served: served.contextsPath }
}

it('the remote CLI reaches a cluster behind NAT through a rendezvous, and prints different errors for an offline cluster and an unauthorized operator key', async ({
  onTestFinished,
  annotate,
}) => {
  const topology = await remoteSiteTopology(3)
  const cluster = await createCluster({ name: 'site', hosts: 3, topology, more: REMOTE_SITE_CONFIG })
  const { lab } = cluster
  onTestFinished(() => lab.destroy())
  const servers = [...lab.hosts]
  const site = await addOffice(lab)
  const shop = (...args: string[]) => site.muster(['--cluster', 'shop', ...args])
  const { built, served } = await prepareInOffice(lab)
  const statusAs = (contexts: string) =>
    site.muster(['--cluster', 'lab', 'status'], { env: { MUSTER_CONTEXTS: contexts } })
  const untilStatus = async (what: string, text: RegExp, status = () => shop('status')): Promise<void> => {
    const from = performance.now()
    await untilSeen(servers, what, async () => {
      const { stdout, stderr } = await status()
      expect(stdout + stderr).toMatch(text)
      return true
    })
    await annotate(`${what}: ${Math.round(performance.now() - from)} ms`)
  }
  // One machine boots after its installation, and is switched off for transport before a cluster can form.
  await cluster.host(1).startDaemon()
  await untilStatus('one machine is installed', /have not formed a cluster yet/, () => statusAs(served))
  await cluster.host(1).stop()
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

  await outputOf(shop('token', 'rotate', '--yes'))
  for (const contexts of [built, served])
    expect(await outputOf(statusAs(contexts))).toContain('3 of 3 machines')

  await topology.readdress(0)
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
  for (const contexts of [built, served]) await outputOf(statusAs(contexts))

  await lab.cut([other], [site.rendezvous])
  expect((await shop('status')).stderr).toContain('shop has stopped answering the rendezvous')
  await untilStatus('the uplink is down', /lab is offline or was reinstalled: .* last seen .* ago/, () =>
    statusAs(built),
  )
  expect(await outputOf(site.muster(['sites']))).toContain(
    'shop is offline or was reinstalled: its known servers were last seen',
  )
  await lab.heal()
  await untilStatus('the uplink is back', /2 of 3 machines/)

  await outputOf(other.muster(['operator', 'remove', key, '--yes']))
  await untilStatus('the key was removed', /shop is online, but this key is not authorized/)
})
