/** Steps of test/pods/volumes-with-app.test.ts. They need CoreDNS, and the app must not run on its backup server. */
import { expect } from 'vitest'
import { EXAMPLE_APP } from '../../lab/k3s/with-add-ons.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import type { Lab } from '../../lab/machines/lab.ts'
import { callsDuring } from '../../lab/volumes/calls-by-name.ts'

interface Site {
  readonly lab: Lab
  readonly server: LabHost
  readonly hosts: readonly LabHost[]
  kubectl(...words: string[]): Promise<string>
  muster(line: string): Promise<string>
  sh(host: LabHost, script: string): Promise<string>
}

const inTill = ({ kubectl }: Site, script: string) =>
  kubectl('exec', 'deploy/till', '--', 'sh', '-ec', script)

/** Writes 2 GB to `photos` in the app's volume, and expects no failed requests during the volume's backup. */
export async function backsUpWithoutFailedCalls(site: Site): Promise<void> {
  const { lab, hosts, kubectl, muster } = site
  await muster(`app apply ${lab.share('example.yaml', EXAMPLE_APP)} --yes`)
  await inTill(site, 'mkdir photos; head -c 2000000000 /dev/urandom | split -d -b 25000000 - photos/')
  const calls = await callsDuring(
    kubectl,
    hosts.map(({ name }) => name),
    () => muster('volume save till'),
  )
  process.stderr.write(`calls during the backup: ${JSON.stringify(calls)}\n`)
  expect(calls.ok).toBeGreaterThan(50)
  expect(calls.failed).toBe(0)
}

export async function getsFiles(site: Site): Promise<void> {
  const { server, kubectl, muster, sh } = site
  const pod = () => kubectl('get', 'pods', '-l', 'app=till', '-o', 'name')
  const before = await pod()
  await muster('volume get till photos/07 --output /run/photo')
  expect(await sh(server, 'md5sum </run/photo; rm /run/photo')).toBe(await inTill(site, 'md5sum <photos/07'))
  expect(await pod()).toBe(before)
}
