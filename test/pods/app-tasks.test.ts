/** Runs the everyday tasks of docs/apps.md from a laptop, against one real k3s server. Each test builds on the last. */
import { chmodSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, RESOLVER_PATH, supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { findProgram } from '../../lab/machines/program.ts'
import { command, fillPlaceholders, shownFile } from '../../lab/manual/pages.ts'
import { type Cluster, createCluster, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { succeeds } from '../k3s/volume-checks.ts'

const PAGE = 'docs/apps.md'
const MUSTER = 'muster --cluster shop-12'
const POLL = { timeout: TIMEOUT_MS, interval: 3_000 }
/** The example app, which logs its password and crashes if the password is wrong. */
const SHOP = fillPlaceholders(EXAMPLE_APP, {
  'replicas: 3': 'replicas: 1',
  'trap exit': 'echo "password $DB_PASSWORD"; [ $DB_PASSWORD = right ] || exit 1; trap exit',
  '- name: web\n': `- name: web\n${shownFile(PAGE, 'secretKeyRef').replace(/^(?=.)/gm, ' '.repeat(10))}`,
})
const kubectl = (start: string): string => command(PAGE, `${MUSTER} kubectl ${start}`).text

describeNeeds(['containerd', 'images'], 'with an app on a real k3s cluster,', () => {
  let cluster: Cluster
  const laptop = (script: string): Promise<string> =>
    succeeds(
      cluster.host(2).exec(['sh', '-ec', `cd; PATH=${SHARED_PATH}:$PATH; ${script}`], {
        env: { HOME: DISK_PATH },
        timeoutMs: TIMEOUT_MS,
      }),
    )
  const setPassword = (password: string): Promise<string> =>
    laptop(`printf ${password} >password; ${command(PAGE, 'kubectl create secret').text}`)

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'k3s-tasks',
      hosts: 2,
      expect: 1,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { remote: {} },
      settings: { bin: testedK3s.binary, args: WITH_ADD_ONS },
    })
    const programs = { muster: (await findProgram()).argv.join(' '), kubectl: `${testedK3s.binary} kubectl` }
    for (const [name, program] of Object.entries(programs)) {
      cluster.lab.share(name, `#!/bin/sh\nexec ${program} "$@"\n`)
      chmodSync(join(cluster.lab.directory, 'shared', name), 0o755)
    }
    cluster.lab.share('shop.yaml', SHOP)
    const server = cluster.host(1)
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll([server])
    await serversOf(cluster, [server])
    await succeeds(server.muster(['operator', 'add', await laptop('muster operator new key.pem'), '--yes']))
    await laptop(`muster context add shop-12 ${server.address} --key key.pem --yes`)
  })
  afterAll(() => cluster?.lab.destroy())

  it('`muster status` lists a crashing app under "not up", and `kubectl logs` shows the cause of the crash', async () => {
    await setPassword('wrong')
    await laptop(`${MUSTER} app apply ${SHARED_PATH}/shop.yaml --yes`)
    await expect.poll(() => laptop(`${MUSTER} status`), POLL).toMatch(/^not up[\s\S]*default\/shop, 0 of 1/m)
    const [pod = ''] = /^shop-\S+/m.exec(await laptop(kubectl('get pods'))) ?? []
    await expect.poll(() => laptop(kubectl('logs deploy')), POLL).toContain('password wrong')
    await expect
      .poll(() => laptop(fillPlaceholders(kubectl('logs POD'), { POD: pod })), POLL)
      .toContain('password wrong')
  })

  it('correcting a wrong password makes the crashed app serve requests again, and `kubectl rollout restart` replaces its pod', async () => {
    const page = () => laptop(`curl -fsS -m 5 ${cluster.host(1).address}`)
    await setPassword('right')
    await expect.poll(page, POLL).toContain('Welcome')

    const [pod] = /^shop-\S+(?= +1\/1 +Running)/m.exec(await laptop(kubectl('get pods'))) ?? expect.fail()
    await laptop(`${kubectl('rollout restart')}; ${kubectl('rollout status')}`)
    await expect.poll(() => laptop(kubectl('get pods')), POLL).not.toContain(pod)
    await expect.poll(page, POLL).toContain('Welcome')
  })

  it('CoreDNS automatically picks up a changed name server from the machine’s resolv.conf', async () => {
    const onServer = (script: string) => succeeds(cluster.host(1).exec(['sh', '-ec', script]))
    const line = `nameserver ${cluster.host(2).address}`
    await onServer(`echo ${line} >${RESOLVER_PATH}`)
    await expect
      .poll(() => onServer('cat /proc/$(pgrep -ox coredns)/root/etc/resolv.conf'), POLL)
      .toContain(line)
  })
})
