// @module-tag tinyproxy-bin
// @module-tag curl
import { createServer, type RequestListener } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import { connect, createServer as createTcpServer } from 'node:net'
import { join } from 'node:path'
import { createServer as createTlsServer } from 'node:tls'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { createAuthority, sign } from '../../../../lab/kubernetes/pki.ts'
import { freePort } from '../../../../lab/machines/free-port.ts'
import { errorText } from '../../../../src/core/base/error-text.ts'
import { outboundVariables, type Variables } from '../../../../src/host/base/outbound/settings.ts'
import { fetchText } from '../../../../src/host/downloads/fetch-text.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { listen, PROXY_SOURCE, startTinyproxy } from './tinyproxy.ts'

/** Starts a proxy, and HTTP and HTTPS servers that respond with the route that a request took. */
async function setUp(hosts = ['127.0.0.1', 'localhost']) {
  const authority = await createAuthority('shop')
  const { crt: cert, key } = await sign(authority, { commonName: 'origin', hosts, uses: ['server'] })
  const directory = testDirectory()
  const ca = putFile(join(directory, 'ca.pem'), authority.crt)
  const respond: RequestListener = ({ socket }, response) =>
    response.end(socket.remoteAddress === PROXY_SOURCE ? 'proxied' : 'direct')
  const proxy = await startTinyproxy()
  const tlsFront = createTlsServer({ cert, key }, (client) => {
    const upstream = connect(Number(new URL(proxy).port), '127.0.0.1').on('error', () => client.destroy())
    client
      .on('error', () => upstream.destroy())
      .pipe(upstream)
      .pipe(client)
  })
  return {
    ...{ directory, ca, proxy },
    tlsProxy: `https://shop:hunter2@127.0.0.1:${await listen(tlsFront)}`,
    dead: `http://shop:hunter2@127.0.0.1:${await freePort()}`,
    http: `http://127.0.0.1:${await listen(createServer(respond))}/`,
    https: `https://localhost:${await listen(createHttpsServer({ cert, key }, respond))}/`,
  }
}

const download = (url: string, env: Variables, signal = new AbortController().signal): Promise<string> =>
  fetchText(url, { caFile: null, env: outboundVariables(env) }, signal)

it('a download chooses the same proxy and trusts the same CAs as curl does', async () => {
  const { directory, ca, proxy, tlsProxy, dead, http, https } = await setUp()
  await execa('openssl', ['rehash', directory])
  const trust = { CURL_CA_BUNDLE: ca }
  const cases: [url: string, env: Variables, route: string][] = [
    [https, {}, 'fails'],
    [https, trust, 'direct'],
    [https, { SSL_CERT_FILE: ca }, 'direct'],
    [https, { SSL_CERT_DIR: directory }, 'direct'],
    [https, { https_proxy: proxy }, 'fails'],
    [https, { ...trust, HTTPS_PROXY: proxy }, 'proxied'],
    [https, { ...trust, HTTPS_PROXY: dead, https_proxy: proxy }, 'proxied'],
    [https, { ...trust, HTTPS_PROXY: proxy, https_proxy: '' }, 'proxied'],
    [https, { ...trust, ALL_PROXY: proxy }, 'proxied'],
    [https, { ...trust, all_proxy: dead, HTTPS_PROXY: proxy }, 'proxied'],
    [https, { ...trust, http_proxy: proxy }, 'direct'],
    [https, { ...trust, https_proxy: proxy.replace('http://', '') }, 'proxied'],
    [https, { ...trust, https_proxy: `${proxy.replace('http', 'HTTP')}/` }, 'proxied'],
    [https, { ...trust, https_proxy: proxy.replace('hunter2', 'hunter%32') }, 'proxied'],
    [https, { ...trust, https_proxy: dead }, 'fails'],
    [https, { ...trust, https_proxy: proxy, NO_PROXY: 'a.example, .LOCALHOST' }, 'direct'],
    [https, { ...trust, https_proxy: proxy, NO_PROXY: 'localhost.', no_proxy: '' }, 'direct'],
    [https, { ...trust, https_proxy: proxy, NO_PROXY: 'host,127.0.0.1' }, 'proxied'],
    [http, { http_proxy: proxy }, 'proxied'],
    [http, { all_proxy: proxy }, 'proxied'],
    [http, { https_proxy: proxy }, 'direct'],
    [http, { http_proxy: proxy, no_proxy: '127.0.0.0/8' }, 'direct'],
    [http, { http_proxy: proxy, no_proxy: '0.1' }, 'proxied'],
    [http, { http_proxy: 'socks5://127.0.0.1', no_proxy: '*' }, 'direct'],
    [http, { http_proxy: tlsProxy }, 'fails'],
  ]
  for (const [url, env, route] of cases) {
    const options = { env: { ...env, PATH: process.env.PATH }, extendEnv: false, reject: false }
    const curl = (await execa('curl', ['-q', '-sf', url], options)).stdout || 'fails'
    const muster = await download(url, env).catch(() => 'fails')
    expect.soft({ url, env, curl, muster }).toEqual({ url, env, curl: route, muster: route })
  }
})

it('a download works through an https:// proxy that has a private CA', async () => {
  const { ca, tlsProxy, http, https } = await setUp()
  for (const url of [http, https])
    expect(await download(url, { ALL_PROXY: tlsProxy, SSL_CERT_FILE: ca })).toBe('proxied')
})

it('the error of a failed download names the responsible proxy or setting, and never contains the proxy password', async () => {
  const { ca, proxy, dead, http, https } = await setUp(['127.0.0.1'])
  const wrong = proxy.replace('hunter2', 'hunter3')
  const cases: [url: string, env: Variables, message: RegExp][] = [
    [
      https,
      { HTTPS_PROXY: dead },
      /cannot connect to the proxy 127.0.0.1:\d+ \(HTTPS_PROXY\): connection refused/,
    ],
    [http, { http_proxy: dead }, /cannot connect to the proxy \S+ \(http_proxy\): connection refused/],
    [https, { ALL_PROXY: wrong }, /the proxy .* requires a valid user name and password/],
    [http, { ALL_PROXY: wrong }, /HTTP status 40[17] through the proxy/],
    [https, { ALL_PROXY: await startTinyproxy('ConnectPort 443') }, /the proxy .* does not allow/],
    [`https://${new URL(dead).host}`, { ALL_PROXY: proxy }, /the proxy .* cannot reach that host/],
    [https, { ALL_PROXY: dead.replace('http', 'socks5h') }, /ALL_PROXY names a socks5h:\/\/ proxy/],
    [https, { ALL_PROXY: proxy.replace('hunter', '1#hunter') }, /ALL_PROXY is not a valid proxy URL/],
    [https, { ALL_PROXY: proxy }, /not signed by a trusted CA.*SSL_CERT_FILE.* through the proxy/],
    [https, { ALL_PROXY: proxy, SSL_CERT_FILE: ca }, /does not match certificate/],
    [https, { SSL_CERT_FILE: `${ca}.typo` }, /ca.pem.typo \(SSL_CERT_FILE\) does not exist/],
  ]
  for (const [url, env, expected] of cases) {
    const message = await download(url, env).catch(errorText)
    expect.soft(message).toMatch(expected)
    expect(message).not.toContain('hunter')
  }
})

it('a download’s error names the proxy if the download is cancelled while it waits for that proxy', async () => {
  const deadline = new AbortController()
  const port = await listen(createTcpServer((client) => client.once('data', () => deadline.abort())))
  const failed = download('https://files.example', { HTTPS_PROXY: `127.0.0.1:${port}` }, deadline.signal)
  await expect(failed).rejects.toThrow(`the proxy 127.0.0.1:${port} (HTTPS_PROXY)`)
})
