/** A new cluster with the real k3s gets a Helm chart and its image from an offline bundle. */
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it, onTestFinished } from 'vitest'
import { supplyAddOns, WITH_ADD_ONS } from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import { createLab, STATE_PATH } from '../../lab/machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { eventually, outputOf } from '../../lab/recovery/site.ts'
import { computeFileSha256 } from '../../src/host/base/files/checksum.ts'
import { cachedProgram } from '../e2e/cluster.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'
import { TILL_FILES, writeChart } from '../k3s/till-chart.ts'

const SOON = { timeout: 360_000, interval: 3_000 }

describeNeeds(['containerd', 'images'], 'a Helm chart that the cloud-config lists by URL', () => {
  it('is installed from an offline bundle that contains the chart archive and its container image', async () => {
    const program = await cachedProgram()
    const common = { token: await newToken(program, 1), distribution: 'k3s' } as const
    const ownDirectories = ['/etc', '/var/lib', '/var/log']
    const lab = await createLab({
      name: 'chart-bundle',
      hosts: 1,
      program,
      config: configuration(common),
      ownDirectories,
    })
    onTestFinished(() => lab.destroy())
    await supplyAddOns(lab, testedK3s.images ?? '')
    const server = lab.hosts[0] ?? expect.fail()
    const muster = (line: string) => outputOf(server.muster(line.split(' '), { timeoutMs: SOON.timeout }))
    const get = async (url: string) => (await server.exec(['curl', '-ksm', '3', url])).stdout

    const folder = join(lab.directory, 'shared/www')
    writeChart(join(folder, 'till'), 'till', '1.0.0', TILL_FILES)
    await execa('tar', ['-czf', 'till-1.0.0.tgz', 'till'], { cwd: folder })
    await writeImages(join(folder, 'till.tar'), [
      { names: ['till:2'], files: ['/usr/bin/busybox'], command: ['busybox'] },
    ])
    const internet = await lab.addHost()
    internet.spawn(['busybox', 'httpd', '-f', '-p', '8000', '-h', `${SHARED_PATH}/www`])
    const origin = `http://${internet.address}:8000`
    await expect.poll(() => get(origin), SOON).not.toBe('')
    const download = async (file: string) => ({
      url: `${origin}/${file}`,
      checksum: await computeFileSha256(join(folder, file)),
    })
    const settings = {
      bin: testedK3s.binary,
      args: [...WITH_ADD_ONS, '--disable=traefik'],
      images: [await download('till.tar')],
      manifests: [{ ...(await download('till-1.0.0.tgz')), values: 'image: {name: till, tag: 2}' }],
    }
    const config = lab.share('site.yaml', configuration({ ...common, settings }))
    const bundle = `${DISK_PATH}/bundle.tar`
    await muster(`bundle make ${config} --output ${bundle}`)
    expect((await outputOf(server.exec(['tar', '-tf', bundle]))).match(/^manifest\/.*/gm)).toEqual([
      'manifest/till.tgz',
    ])
    await lab.powerOff(internet)

    await server.startDaemon({ upArguments: ['--config', config, '--state', STATE_PATH] })
    await eventually('the daemon answers', () => server.status())
    await muster(`bundle load ${bundle}`)
    await expect.poll(() => get(`http://${server.address}:30080`), SOON).toMatch(/^1\.0\.0 /)
    await expect.poll(() => muster('app list'), SOON).toMatch(/till +applied +\w+ +yes/)
    const listing = `https://${server.address}:6443/static/muster-charts/`
    expect(await outputOf(server.exec(['curl', '-kfs', listing]))).toBe('')
  })
})
