/** A fleet folder and three fake sites behind the real remote API. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { FakeSite } from '../../../lab/fleet/fake-site.ts'
import { freePort } from '../../../lab/machines/free-port.ts'
import { readClusterFiles } from '../../../src/config.ts'
import { createTlsCredentials } from '../../../src/host/api/remote/certificate.ts'
import { startRemoteApi } from '../../../src/host/api/remote/https-server.ts'
import { laptop } from '../../cli/remote-member.ts'
import { Screen } from '../../cli/run.ts'
import { testDirectory } from '../../directories.ts'

export const [V1, V2] = ['1'.repeat(64), '2'.repeat(64)]
export const APP = 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: till}\n'
export const FLEET = `waves:
  - {name: pilot, sites: [a]}
  - {name: rest, sites: [b]}
soak: 400ms
settings: common.yaml
image: https://files.example.org/os.img@sha256:${V1}
apps:
  till: {source: till.yaml}
`
export const NEW_APP = `${APP}data: {}\n`
export const THREE_WAVES = FLEET.replace('soak:', '  - {name: last, sites: [c]}\nsoak:')

/** Starts the sites a and b, which already match the fleet folder, and the site c, which fleet.yaml does not list. */
export async function setUp() {
  const folder = testDirectory()
  const write = (name: string, text: string | Buffer): void =>
    writeFileSync(join(folder, name), text, { mode: 0o600 })
  const { type, newKey: newKeyFile } = laptop(folder)
  const key = await newKeyFile('me.pem')
  write('fleet.yaml', FLEET)
  write('till.yaml', APP)
  write('common.yaml', 'muster: {volume_backups: never}')
  const start = async (name: string) => {
    const site = new FakeSite(name, key.id, readClusterFiles([join(folder, 'common.yaml')], {}).cluster)
    site.setApp('till', APP)
    const options = {
      view: site.view(),
      port: await freePort(),
      credentials: await createTlsCredentials(site.key),
    }
    const listen = () => {
      const api = startRemoteApi({ ...options, listen: ['127.0.0.1'], log: () => undefined })
      onTestFinished(() => api.close())
      return api
    }
    const members = { [site.id]: { name: 'till', server: true } }
    const context = { addresses: [`127.0.0.1:${options.port}`], key: key.file, members }
    return Object.assign(site, { digest: V1, context, listen, api: listen() })
  }
  const [a, b, c] = [await start('a'), await start('b'), await start('c')]
  write('contexts.yaml', JSON.stringify({ contexts: { a: a.context, b: b.context, c: c.context } }))
  const apply = (flags = '--yes', stderr = new Screen(), env: Record<string, string> = {}) =>
    type(['sites', 'apply', folder, ...flags.split(' ')], {
      stderr,
      env: { PATH: process.env.PATH ?? '', ...env },
    })
  return { a, b, c, folder, key, type, write, apply }
}
export const exits = (code: number, text = '') => ({
  code,
  stdout: expect.any(String),
  stderr: expect.stringContaining(text),
})
export const commandsOf = ({ commands }: FakeSite): string => commands.map(({ verb }) => verb).join()
export const prints = (code: number, text: string) => ({
  ...exits(code),
  stdout: expect.stringContaining(text),
})
export const newKey = ({ id, settings }: FakeSite) => new FakeSite('key', id, settings).id

/** Makes the site's apps fail as soon as it runs NEW_APP. */
export function failOnNewApp(site: FakeSite): void {
  const blockers = [{ reason: 'Job x has failed', isFinal: true }]
  site.readiness = () => (site.manifestOf('till') === NEW_APP ? { blockers } : {})
}
