/**
 * Tests volume backups with complete daemons and the real restic. No app uses the volume, so all tests also run on the
 * fake k3s. test/pods/volumes-with-app.test.ts covers pods and S3. The tests build on each other.
 */
import { cpSync, existsSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { getText } from '../../lab/machines/api.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { recordName } from '../../src/features/volumes/kubernetes/records.ts'
import { type Cluster, startAll, statusOf } from '../e2e/cluster.ts'
import { localVolume } from '../host/observe/health/kubernetes.ts'
import { createK3sCluster, serversOf } from './clusters.ts'
import { callApi, TIMEOUT_MS } from './machines.ts'
import { localClaim } from './objects.ts'
import { describeNeeds, itNeeds } from './tested-program.ts'
import { listedOn, SOON, succeeds } from './volume-checks.ts'

const PATH = localVolume('till', '', 'default').spec.local.path
const CLAIMS = '/api/v1/namespaces/default/persistentvolumeclaims'
const RECORD = `/api/v1/namespaces/kube-system/configmaps/${recordName('pvc-till')}`
const FOLDER = `${SHARED_PATH}/usb`

describeNeeds(['node', 'rotation'], 'a volume on an agent', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  async function formCluster(hosts: readonly LabHost[]): Promise<void> {
    await startAll(hosts)
    server = (await serversOf(cluster, hosts))[0]?.host ?? expect.fail('one is a server')
    agent = hosts.find((host) => host !== server) ?? expect.fail('one is an agent')
  }
  const sh = (host: LabHost, script: string) => succeeds(host.exec(['sh', '-ec', script]))
  const tryMuster = (line: string) => server.muster(line.split(' '), { timeoutMs: TIMEOUT_MS })
  const muster = (line: string) => succeeds(tryMuster(line))
  const write = (host: LabHost, text: string) =>
    sh(host, `mkdir -p ${PATH}; echo ${text} > ${PATH}/books; sync -f ${PATH}`)
  const books = (host: LabHost) => sh(host, `cat ${PATH}/books || true`)
  const till = () => listedOn(server, 'default/till')
  const problems = async () =>
    (await statusOf(server)).problems.flatMap(({ code }) => (/^volume\.(?!set-aside)/.test(code) ? code : []))
  const annotate = (annotations: object) =>
    callApi(server, 'PATCH', `${CLAIMS}/till`, { body: { metadata: { annotations } } })
  async function powerOnAndWait(host: LabHost): Promise<void> {
    await cluster.lab.powerOn(host)
    await host.startDaemon()
    await serversOf(cluster, [server, agent])
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-volumes',
      hosts: 2,
      more: { remote: {}, backups: { folder: '/var/lib/usb' } },
    })
    for (const host of cluster.lab.hosts) await sh(host, 'mkdir /var/lib/usb; sync -f /var/lib/usb')
    await formCluster(cluster.lab.hosts)
    for (const host of cluster.lab.hosts) await cluster.lab.sync(host)
  })
  afterAll(() => cluster?.lab.destroy())

  it('is backed up by default to both a server and the configured backup folder', async () => {
    await write(agent, 'monday')
    await callApi(server, 'POST', CLAIMS, { body: localClaim('till') })
    await callApi(server, 'POST', '/api/v1/persistentvolumes', {
      body: localVolume('till', agent.name, 'default'),
    })
    await expect.poll(till, SOON).toMatchObject({ places: [server.name, '/var/lib/usb'], problems: [] })
    expect(await muster('volume list')).toMatch(new RegExp(`default/till +${agent.name} .* ago +consistent`))
    await expect
      .poll(() => succeeds(agent.muster(['status'])), SOON)
      .toMatch(/volumes saved +default\/till .* ago/)
    expect((await agent.muster(['volume', 'list', 'till'])).stderr).toContain('run the command on a server')
  })

  it('is never shown as "not in the backup" by `muster status` after the server’s daemon restarts', async () => {
    await server.stop()
    await server.startDaemon()
    let output = ''
    const statuses = async () => (output += await muster('status --wait ready'))
    await expect.poll(statuses, SOON).toContain('volumes saved')
    expect(output).not.toContain('not in the backup')
  })

  it('can be restored from an older backup with `volume restore --at`, which moves the replaced data aside', async () => {
    const monday = new Date((await till()).backup?.at ?? 0).toISOString()
    await write(agent, 'tuesday')
    await muster('volume save till')
    expect((await tryMuster('volume restore till --at 2d --yes')).stderr).toContain('is that old')
    expect((await tryMuster('volume restore till --on nowhere --yes')).stderr).toContain(
      'no machine is called',
    )
    await muster(`volume restore default/till --at ${monday} --yes`)
    expect(await sh(agent, `cat ${PATH}/books ${PATH}.aside-*/books`)).toBe('monday\ntuesday')
  })

  it('can be restored on a server while the agent is down, and the agent renames its outdated copy after coming back', async () => {
    await write(agent, 'wednesday')
    await muster('volume save till')
    await write(agent, 'stale')
    await cluster.lab.powerOff(agent)
    await expect.poll(till, SOON).toMatchObject({ isAlive: false })
    expect((await tryMuster('volume move till --yes')).stderr).toContain('which is unreachable')
    await muster('volume restore till --yes')
    expect([await books(server), (await till()).machine]).toEqual(['wednesday', server.name])
    await powerOnAndWait(agent)
    await expect.poll(() => books(agent), SOON).toBe('')
    expect(await sh(agent, `cat ${PATH}.aside-*/books`)).toContain('stale')
  })

  itNeeds(
    ['fake'],
    'stays on its original machine if a power cut interrupts `volume move`, and is moved without data loss when the command is repeated',
    async () => {
      await write(server, 'thursday')
      // This pod's finalizer blocks the move at the step where the PersistentVolume is deleted.
      const pod = {
        metadata: { name: 'till', finalizers: ['lab.test/hold'], ownerReferences: [{ kind: 'ReplicaSet' }] },
        spec: {
          nodeName: server.name,
          volumes: [{ name: 'data', persistentVolumeClaim: { claimName: 'till' } }],
        },
      }
      await callApi(server, 'POST', '/api/v1/namespaces/default/pods', { body: pod })
      const volume = async () => (await callApi(server, 'GET', '/api/v1/persistentvolumes/pvc-till')).status
      const cancelled = tryMuster(`volume move till --to ${agent.name} --yes`)
      await expect.poll(volume, SOON).toBe(404)
      await expect
        .poll(async () => (await till()).order?.progress, SOON)
        .toContain(`the pod till on ${server.name}`)
      for (const command of [
        () => tryMuster(`node remove ${agent.name} --yes`),
        () => agent.muster(['reset', '--yes']),
      ])
        expect(await command()).toMatchObject({
          exitCode: 1,
          stderr: expect.stringContaining(`needs the disk of ${agent.name}`),
        })
      await muster('volume cancel till')
      expect([(await cancelled).stderr, await volume()]).toEqual([
        expect.stringContaining('cancelled by an operator'),
        200,
      ])
      await muster('volume save till')
      const superseded = tryMuster(`volume move till --to ${agent.name} --yes`)
      await expect.poll(volume, SOON).toBe(404)
      const restoring = tryMuster('volume restore till --yes')
      expect((await superseded).stderr).toContain('cancelled by a restore')
      await muster('volume cancel till')
      expect([(await restoring).stderr, await volume()]).toEqual([
        expect.stringContaining('cancels the running move'),
        200,
      ])
      await expect.poll(() => sh(agent, `ls ${dirname(PATH)}/.muster`), SOON).toBe('')
      await write(server, 'thursday night')
      const moving = tryMuster(`volume move till --to ${agent.name} --yes`)
      await expect.poll(volume, SOON).toBe(404)
      await Promise.all([cluster.lab.powerOff(server), moving])
      await powerOnAndWait(server)
      await expect
        .poll(till, SOON)
        .toMatchObject({ machine: server.name, order: null, outcome: { ok: false } })
      expect([await volume(), await books(server)]).toEqual([200, 'thursday night'])
      await callApi(server, 'PATCH', '/api/v1/namespaces/default/pods/till', {
        body: { metadata: { finalizers: [] } },
      })
      expect(await muster(`volume move till --to ${agent.name} --yes`)).not.toContain('could not be copied')
      expect(await books(agent)).toBe('thursday night')
    },
  )

  it('can be restored on another machine with `volume restore --on` over remote access', async () => {
    if ((await till()).machine !== agent.name) await muster(`volume move till --to ${agent.name} --yes`)
    await write(agent, 'thursday')
    await muster('volume save till')
    const laptop = await cluster.lab.addHost()
    const env = { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }
    const onLaptop = (line: string) =>
      succeeds(laptop.muster(line.split(' '), { env, timeoutMs: TIMEOUT_MS }))
    await muster(`operator add ${await onLaptop(`operator new ${DISK_PATH}/key.pem`)} --yes`)
    await onLaptop(`context add shop ${agent.address} ${server.address} --key ${DISK_PATH}/key.pem --yes`)
    await onLaptop(`--cluster shop volume get till . --output ${DISK_PATH}/copy`)
    expect(await sh(laptop, `cat ${DISK_PATH}/copy/books`)).toBe('thursday')
    await onLaptop(`--cluster shop volume restore till --on ${server.name} --yes`)
    expect(await books(server)).toBe('thursday')
    await onLaptop(`--cluster shop volume move till --to ${agent.name} --yes`)
    expect(await onLaptop('--cluster shop volume list')).toMatch(new RegExp(`default/till +${agent.name}`))
  })

  it('triggers an event and is counted in the metric muster_volumes_late if its backup is overdue', async () => {
    await muster('volume save till')
    const stored = JSON.parse((await callApi(server, 'GET', RECORD)).text)
    const record = JSON.parse(stored.data.record)
    record.backup.at -= 2 * 3_600_000
    await callApi(server, 'PATCH', RECORD, { body: { data: { record: JSON.stringify(record) } } })
    const metrics = () => getText(server.access.socket(), '/metrics')
    await expect.poll(metrics, SOON).toContain('muster_volumes_late 1')
    await expect
      .poll(() => getText(server.access.socket(), '/v1/notices'), SOON)
      .toContain('default/till is overdue')
    await muster('volume save till')
    expect(await metrics()).toContain('muster_volumes_late 0')
  })

  it('has a problem reported if its backup annotation is invalid, its backup folder is missing or its data directory was replaced', async () => {
    await write(agent, 'thursday')
    await muster('volume save till')
    await annotate({ 'muster.dev/backup': 'lvie' })
    await sh(server, 'mv /var/lib/usb /var/lib/unplugged')
    expect((await tryMuster('volume save till')).exitCode).toBe(1)
    expect(await problems()).toEqual(['volume.annotation.default/till', 'volume.not-copied.default/till'])
    await annotate({ 'muster.dev/backup': null })

    // Simulate a new disk, on which the kubelet has created an empty directory.
    await sh(agent, `rm -r ${PATH}/../.muster ${PATH}/books`)
    expect((await tryMuster('volume save till')).stderr).toContain(
      'is not the directory that was saved before',
    )
    expect(await problems()).toContain('volume.failed.default/till')
    await muster('volume restore till --yes')
    expect(await books(agent)).toBe('thursday')

    await sh(server, 'mv /var/lib/unplugged /var/lib/usb')
    await muster('volume save till')
    expect(await problems()).toEqual([])
  })

  it('is reported as volume.shrunk if a backup finds the volume empty, and `volume restore` then defaults to the last non-empty backup', async () => {
    const emptyAndSave = async () => {
      await sh(agent, `rm ${PATH}/books`)
      expect((await tryMuster('volume save till')).stderr).toContain('almost empty')
      expect(await problems()).toEqual(['volume.shrunk.default/till'])
    }
    await emptyAndSave()
    expect((await tryMuster('volume restore till --yes')).stderr).toContain(
      'a newer backup that is almost empty',
    )
    expect(await books(agent)).toBe('thursday')
    await emptyAndSave()
    await muster('volume save till --accept-size')
    await muster('volume restore till --yes')
    expect([await books(agent), await problems()]).toEqual(['', []])
  })

  it('is reported as volume.damaged if its restic backup repository is corrupt', async () => {
    const repository = '/var/lib/usb/volumes/*/default/till'
    await sh(
      server,
      `for file in ${repository}/data/*/*; do echo rotten | dd of=$file seek=20 bs=1 conv=notrunc; done`,
    )
    // Deleting the record of the last daily check makes the next check due immediately.
    expect(await callApi(server, 'DELETE', RECORD)).toMatchObject({ status: 200 })
    expect((await tryMuster('volume save till')).stderr).toContain('cannot be read back')
    expect(await problems()).toEqual(['volume.damaged.default/till'])
    await sh(server, `mv ${repository} /var/lib/rotten`)
    await muster('volume save till')
  })

  it('is restored on replacement machines with different host names after the loss of all machines', async () => {
    await write(agent, 'friday')
    await muster('volume save till')
    await expect.poll(() => muster('status'), SOON).toMatch(/off site with app +1 of 1 volumes/)
    await muster('snapshot save last')
    await sh(server, `cp -a /var/lib/usb ${DISK_PATH}`)
    cpSync(join(server.access.stateDirectory, '../usb'), join(cluster.lab.directory, 'shared/usb'), {
      recursive: true,
    })
    await Promise.all([server, agent].map((host) => cluster.lab.powerOff(host)))
    await formCluster([await cluster.lab.addHost(), await cluster.lab.addHost()])
    const preview = async () => (await tryMuster(`snapshot recover ${FOLDER}/last.backup --dry-run`)).stderr
    expect(await preview()).toMatch(/default\/till: no backup.*\/var\/lib\/usb does not exist/s)
    await sh(server, `cp -a ${FOLDER} /var/lib/usb`)
    expect(await preview()).toMatch(
      /default\/till: .+ old .+ consistent, from node-\d of the lost cluster \w{8}, in \/var\/lib\/usb/,
    )
    expect(existsSync(join(server.access.stateDirectory, 'backups/not-recovered.json'))).toBe(false)
    await sh(server, 'mv /var/lib/usb /var/lib/unplugged')
    await muster(`snapshot restore ${FOLDER}/last.backup --yes`)
    await expect.poll(problems, SOON).toEqual(['volume.not-restored.default/till'])
    await sh(server, `cp -a ${FOLDER} /var/lib/plugged; mv /var/lib/plugged /var/lib/usb`)
    await expect.poll(till, SOON).toMatchObject({ isAlive: true, order: null, problems: [] })
    expect(await books((await till()).machine === server.name ? server : agent)).toBe('friday')
  })

  it('is moved to another machine if the user runs `node remove` for the agent and accepts the offer to move the volume', async () => {
    if ((await till()).machine !== agent.name) await muster(`volume move till --to ${agent.name} --yes`)
    // Answer each confirmation prompt only after it has appeared.
    const answers = `for asked in 1 2; do until [ "$(grep -c 'y/N' /run/typed)" = $asked ]; do sleep 0.5; done; echo y; done`
    const remove = `script -qefc '${SHARED_PATH}/muster node remove ${agent.name}' /run/typed`
    expect(await sh(server, `: >/run/typed; ${answers} | ${remove}`)).toContain(
      'Move it to another machine first?',
    )
    expect([await books(server), (await till()).machine]).toEqual(['friday', server.name])
  })
})
