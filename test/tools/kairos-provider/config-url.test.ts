import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { listenOnLoopback } from '../../../lab/machines/free-port.ts'
import { readConfig } from '../../../src/config.ts'
import { answerEvent, type PluginResponse } from '../../../src/tools/kairos-provider/provider.ts'
import { muster, TOKEN } from '../../config/config-files.ts'
import { putFile, testDirectory } from '../../directories.ts'

let root: string
let server: Server
let url: string
/** The document at `config_url`, or null if the URL is unreachable. */
let remoteDocument: string | null

beforeEach(async () => {
  root = testDirectory()
  mkdirSync(join(root, 'run/systemd/system'), { recursive: true })
  remoteDocument = null
  server = createServer((request, response) => {
    if (remoteDocument === null) request.socket.destroy()
    else response.end(remoteDocument)
  })
  const port = await listenOnLoopback(server)
  url = `http://127.0.0.1:${port}/cluster`
})
afterEach(() => {
  server?.close()
})

/** Boots with an empty /run. `fetched` contains the other parts of Kairos' merged configuration. */
async function boot(...fetched: string[]): Promise<PluginResponse> {
  rmSync(join(root, 'run/muster.told'), { recursive: true, force: true })
  const config = ['#cloud-config', `config_url: ${url}`, ...fetched].join('\n')
  const data = JSON.stringify({ config })
  return await answerEvent('agent.bootstrap', JSON.stringify({ name: 'agent.bootstrap', data }), {
    root,
    musterPath: '/usr/bin/muster',
    version: '1.2.3',
    retryTimeoutMs: 0,
    run: async () => 0,
  })
}
const write = (...lines: string[]): string =>
  putFile(join(root, 'oem/90_custom.yaml'), ['#cloud-config', `config_url: ${url}`, ...lines].join('\n'))
const read = () => readConfig({ files: [], env: {}, flags: {}, root }).settings

it('the Kairos provider starts muster with the cached configuration if `config_url` is unreachable at boot', async () => {
  expect(await boot(muster())).toMatchObject({ state: 'success' })
  expect(await boot()).toMatchObject({ state: 'success', error: '' })
  expect(read().expect).toBe(3)
})

it('the Kairos provider fetches `config_url` itself if Kairos failed to fetch it', async () => {
  remoteDocument = `#cloud-config\n${muster()}`
  expect(await boot()).toMatchObject({ state: 'success' })
  expect(read().expect).toBe(3)
})

it.each([
  ['is unreachable', null],
  ['returns an HTML login page', '<html>Please log in</html>'],
  ['returns invalid YAML', '#cloud-config\ntoken: [hunter2'],
])(
  'the Kairos provider logs an error and does not start muster if no configuration is cached and `config_url` %s',
  async (_, page) => {
    remoteDocument = page
    const log = expect.stringMatching(/^(?!.*hunter2).*cannot get `config_url`: (http|the response)/s)
    expect(await boot()).toMatchObject({ state: '', error: '', log })
  },
)

it('the Kairos provider does not start muster at later boots once the cluster settings are removed from the `config_url` document', async () => {
  expect(await boot(muster())).toMatchObject({ state: 'success' })
  remoteDocument = '#cloud-config\nusers: []\n'
  expect(await boot('users: []')).toMatchObject({ state: '', error: '' })
  remoteDocument = null
  expect(await boot()).toMatchObject({ state: '', error: '' })
})

it('the Kairos provider caches settings that appear only in the `config_url` document, but not those from local files', async () => {
  write(muster())
  expect(await boot(muster('max_nodes: 7'))).toMatchObject({ state: 'success' })
  expect(await boot(muster())).toMatchObject({ state: 'success' })
  expect(read().cluster.maxNodes).toBe(7)
  const file = 'muster: {token_file: token, distribution: {kind: etcd}}'
  writeFileSync(join(root, 'oem/token'), TOKEN)
  write(file)
  expect(await boot(file)).toMatchObject({ state: 'success' })
  expect(read().cluster.maxNodes).toBe(7)
})
