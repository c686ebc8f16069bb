/** Tests the installer behind tinyproxy. The URLs use the proxy's loopback address, so direct connections fail. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { beforeAll, expect, it } from 'vitest'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import { bootWith, expectCloudInitDone, readyStatus, shell, untilLogged, useCloud } from './helpers.ts'

const cloud = useCloud()
const HTTPS_URL = 'https://127.0.0.1:8443/muster.deb'
const bootcmd = ["echo 'deb [trusted=yes] http://127.0.0.1:8000 ./' >/etc/apt/sources.list"]
let proxy: string
let certificate: string

beforeAll(async () => {
  proxy = await cloud().startProxy()
  const cwd = join(cloud().lab.directory, 'shared')
  await execa({
    cwd,
  })`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out ca.pem`
  certificate = readFileSync(join(cwd, 'ca.pem'), 'utf8')
  const serve = 'openssl s_server -quiet -WWW -accept 8443 -key ../key.pem -cert ../ca.pem'
  cloud().origin.host.spawn(['sh', '-c', `cd ${SHARED_PATH}/origin && exec ${serve}`])
})

const file = (path: string, ...lines: string[]): object => ({
  write_files: [{ path, content: lines.join('\n') }],
})

it.each<[string, () => object]>([
  ['`apt:` and `ca_certs:`', () => ({ apt: { proxy }, ca_certs: { trusted: [certificate] } })],
  [
    '/etc/environment',
    () =>
      file(
        '/etc/environment',
        `export http_proxy="${proxy}"`,
        `https_proxy='${proxy}'`,
        `SSL_CERT_FILE=${SHARED_PATH}/ca.pem`,
      ),
  ],
  [
    '/etc/default/muster',
    () =>
      file(
        '/etc/default/muster',
        `HTTP_PROXY=${proxy}\r`,
        `HTTPS_PROXY=${proxy}`,
        `NODE_EXTRA_CA_CERTS=${SHARED_PATH}/ca.pem`,
      ),
  ],
])(
  'the install script in generated user data downloads muster with the proxy and CA certificate set in %s',
  async (_, keys) => {
    const machine = await bootWith(cloud(), { bootcmd, ...keys() }, '--url', HTTPS_URL, '--retry-for', '1s')
    await expectCloudInitDone(machine)
    await readyStatus(machine)
  },
)

it('the install script in generated user data omits the proxy password from its log if the proxy is unreachable', async () => {
  const machine = await bootWith(
    cloud(),
    file('/etc/default/muster', `HTTP_PROXY=${proxy.replace(/\d+$/, '9')}`),
  )
  await untilLogged(machine, /download failed \(proxy [\d.]+:9\): curl: \(7\)/)
  expect(await machine.journal()).not.toContain(`:${new URL(proxy).password}@`)
  await shell(machine, `echo HTTP_PROXY=${proxy} >/etc/default/muster`)
  await readyStatus(machine)
})
