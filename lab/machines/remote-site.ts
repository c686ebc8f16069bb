/** A site behind a symmetric NAT, a rendezvous server on the lab's internet, and an office behind another NAT. */
import type { ExecOptions, ExecResult, LabHost } from './host.ts'
import type { Lab } from './lab.ts'
import { DISK_PATH, SHARED_PATH } from './lab-machine.ts'
import { createSites, type LabSites, type SiteOptions } from './sites.ts'
import { until } from './until.ts'

/** A second address of the rendezvous host, which does not depend on the number of machines. */
export const RENDEZVOUS = '44.0.0.99'
export const REMOTE_SITE_CONFIG = { remote: { rendezvous: [RENDEZVOUS] } }
export const OFFICE_KEY = `${DISK_PATH}/office.pem`

/** Site 0 has the machines 1 to `machines`. The next two hosts are the rendezvous and the office. */
export const remoteSiteTopology = (machines: number, site: Partial<SiteOptions> = {}): Promise<LabSites> =>
  createSites([
    { nat: 'symmetric', machines: Array.from({ length: machines }, (_, i) => i + 1), ...site },
    { nat: null, machines: [machines + 1] },
    { nat: 'symmetric', machines: [machines + 2] },
  ])

export async function outputOf(running: Promise<ExecResult>): Promise<string> {
  const { exitCode, stdout, stderr } = await running
  if (exitCode !== 0) throw new Error(`exit code ${exitCode}: ${stderr}`)
  return stdout.trim()
}

/** Adds the rendezvous and the office to a lab that has only the site's machines, and starts the rendezvous. */
export async function addOffice(lab: Lab) {
  const [rendezvous, office] = [await lab.addHost(), await lab.addHost()]
  const env = { MUSTER_CONTEXTS: `${DISK_PATH}/contexts.yaml` }
  const muster = (args: readonly string[], options: ExecOptions = {}): Promise<ExecResult> =>
    office.muster(args, { ...options, env: { ...env, ...options.env } })
  const startRendezvous = async (): Promise<void> => {
    await outputOf(rendezvous.exec(['ip', 'address', 'replace', `${RENDEZVOUS}/24`, 'dev', 'eth0']))
    const command = `echo $$ > /run/rendezvous.pid; exec ${SHARED_PATH}/muster rendezvous --state ${DISK_PATH}/rendezvous`
    rendezvous.spawn(['sh', '-c', command])
    const isListening = async () => (await outputOf(rendezvous.exec(['ss', '-Hltn', 'sport = 4002']))) || null
    await until('the rendezvous listens', isListening, { timeoutMs: 120_000, everyMs: 500 })
  }
  await startRendezvous()
  return {
    rendezvous,
    office,
    env,
    muster,
    startRendezvous,
    killRendezvous: () => outputOf(rendezvous.exec(['sh', '-c', 'kill -KILL $(cat /run/rendezvous.pid)'])),
    /** Creates OFFICE_KEY and the context `shop`, once the cluster has formed. Returns the public key. */
    async authorize(server: LabHost): Promise<string> {
      const key = await outputOf(muster(['operator', 'new', OFFICE_KEY]))
      await outputOf(server.muster(['operator', 'add', key, '--yes']))
      const { self } = await server.untilStatus('the server answers', () => true, 120_000)
      await outputOf(
        muster([
          'context',
          'add',
          'shop',
          '--rendezvous',
          RENDEZVOUS,
          '--member',
          self.id,
          '--key',
          OFFICE_KEY,
        ]),
      )
      return key
    },
  }
}
