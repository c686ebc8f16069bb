/**
 * The example that saves volumes, with Debian's restic. Its containers' commands run on the machines themselves, with
 * their environment and working directory, because the lab has neither pods nor the image.
 */
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { parseAllDocuments } from 'yaml'
import * as z from 'zod'
import type { LabHost } from '../../lab/machines/host.ts'
import { command } from '../../lab/manual/pages.ts'
import { eventually } from '../eventually.ts'
import { type Cluster, createCluster } from './cluster.ts'

const containerSchema = z.object({
  command: z.array(z.string()),
  env: z.array(z.object({ name: z.string(), value: z.string().optional() })).default([]),
  workingDir: z.string().default('/'),
  readinessProbe: z.object({ exec: z.object({ command: z.array(z.string()) }) }).optional(),
})
const EXAMPLE = readFileSync(join(import.meta.dirname, '../../config/examples/volume-backup.yaml'), 'utf8')

function containerOf(wanted: string): z.infer<typeof containerSchema> {
  const objects = parseAllDocuments(EXAMPLE).map((document) => document.toJS())
  const { spec } = objects.find(({ kind }) => kind === wanted)
  return containerSchema.parse((spec.jobTemplate?.spec ?? spec).template.spec.containers[0])
}

const SAVER = containerOf('DaemonSet')
const STORAGE = SAVER.workingDir
const TILL = `${STORAGE}/pvc-4dfd212b_default_till`
const FILL = `mkdir -m 777 -p ${TILL} ${STORAGE}/pvc-77c0_default_other && cd ${TILL} && mkdir -m 700 db &&
  head -c 3000000 /dev/urandom > 'db/day 1' && echo 7 > .hidden && ln -s 'db/day 1' today && chown -R 999:998 db`
const LIST = `cd ${TILL} && find . -printf '%p %y %m %U:%G %l\\n' | sort && find . -type f -exec sha256sum {} + | sort`

let cluster: Cluster
beforeAll(async () => {
  cluster = await createCluster({ name: 'volumes', hosts: 2, ownDirectories: ['/var/lib'] })
})
afterAll(() => cluster.lab.destroy())

/** The repository is outside of both machines' disks. */
function inContainer(host: LabHost, { env, workingDir, command: own }: typeof SAVER, words = own): string[] {
  const variables = [
    `RESTIC_REPOSITORY=${join(cluster.lab.directory, 'repository')}`,
    'RESTIC_PASSWORD=a-long-one-of-your-own',
    'RESTIC_CACHE_DIR=/run/restic',
    ...env.map(({ name, value = host.name }) => `${name}=${name === 'RETRY_SECONDS' ? 1 : value}`),
  ]
  return ['env', '-C', workingDir, ...variables, ...words]
}

async function ran(host: LabHost, words: readonly string[]): Promise<string> {
  const { exitCode, stdout, stderr } = await host.exec(words)
  expect(exitCode, stderr).toBe(0)
  return stdout
}

it('a volume that the example saved comes back on another machine, with its owners and modes', async () => {
  const [lost, other] = [cluster.host(1), cluster.host(2)]
  const isReady = async () => (await lost.exec(SAVER.readinessProbe?.exec.command ?? [])).exitCode === 0
  await ran(lost, ['sh', '-c', FILL])
  const before = await ran(lost, ['sh', '-c', LIST])

  lost.spawn(inContainer(lost, SAVER))
  await eventually(async () => expect(await isReady(), 'without a repository').toBe(false))
  await ran(other, inContainer(other, containerOf('Job')))
  await eventually(async () => expect(await isReady()).toBe(true))
  await cluster.lab.powerOff(lost)
  cluster.lab.wipe(lost)

  // A second run of the Job must leave the repository alone, and the lost machine's snapshots must not be forgotten.
  await ran(other, inContainer(other, containerOf('Job')))
  await ran(other, inContainer(other, containerOf('CronJob')))
  await ran(other, ['mkdir', '-p', STORAGE])
  expect([existsSync(TILL), await ran(other, ['ls', STORAGE])]).toEqual([false, ''])
  const [, restore] = command('docs/volumes.md', 'kubectl -n volume-backup exec $pod').text.split(' -- ')
  await ran(other, inContainer(other, SAVER, ['sh', '-c', `path=${TILL}; ${restore}`]))
  expect(await ran(other, ['sh', '-c', LIST])).toBe(before)
  expect(await ran(other, ['ls', STORAGE])).toBe('pvc-4dfd212b_default_till')
})
