import { mkdirSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it, onTestFinished, vi } from 'vitest'
import { createAuthority, sign } from '../../../../lab/kubernetes/pki.ts'
import { maintainCaBundle, temporaryCaBundle } from '../../../../src/host/base/outbound/ca-bundle.ts'
import { goOutboundVariables } from '../../../../src/host/base/outbound/proxies.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { useFakeClock } from '../faults.ts'
import { listen } from './tinyproxy.ts'

it('restic trusts the CA of every setting at once, also from a file in UTF-16', {
  tags: ['restic'],
}, async () => {
  const directory = testDirectory()
  const names = ['ORIGIN_CA_FILE', 'CURL_CA_BUNDLE', 'SSL_CERT_FILE', 'NODE_EXTRA_CA_CERTS']
  const env: Record<string, string> = {}
  const ports: number[] = []
  for (const name of names) {
    const authority = await createAuthority(name)
    const { crt: cert, key } = await sign(authority, {
      commonName: 's3',
      hosts: ['127.0.0.1'],
      uses: ['server'],
    })
    ports.push(await listen(createServer({ cert, key }, (_, response) => response.writeHead(403).end())))
    const encoding = name === 'SSL_CERT_FILE' ? 'utf16le' : 'utf8'
    env[name] = putFile(join(directory, name), Buffer.from(authority.crt, encoding))
  }
  const variables = {
    ...goOutboundVariables({ ORIGIN_CA_BUNDLE: temporaryCaBundle(env) }),
    RESTIC_PASSWORD: 'secret',
  }
  for (const port of ports) {
    const { stderr } = await execa(
      'restic',
      ['--no-cache', '-r', `rest:https://127.0.0.1:${port}/`, 'init'],
      {
        env: { ...variables, NO_PROXY: '*' },
        reject: false,
      },
    )
    expect(stderr).toContain('403')
  }
})

it('the daemon’s CA bundle follows a renewed CA without a restart', async () => {
  const directory = testDirectory()
  const [old, renewed] = [await createAuthority('old'), await createAuthority('renewed')]
  const env = {
    SSL_CERT_FILE: putFile(join(directory, 'ca.pem'), old.crt),
    ORIGIN_CA_BUNDLE: join(directory, 'bundle'),
  }
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  onTestFinished(() => void vi.useRealTimers())
  onTestFinished(maintainCaBundle(env, vi.fn()))
  expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).toContain(old.crt.trim())
  putFile(env.SSL_CERT_FILE, `${renewed.crt}\n`)
  vi.advanceTimersByTime(120_000)
  expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).toContain(renewed.crt.trim())
  expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).not.toContain(old.crt.trim())
})

it('the daemon’s CA bundle is written at the next refresh if the first attempt fails', () => {
  const directory = join(testDirectory(), 'not-mounted-yet')
  const env = { ORIGIN_CA_BUNDLE: join(directory, 'bundle') }
  const log = vi.fn()
  useFakeClock()
  onTestFinished(maintainCaBundle(env, log))
  expect(log).toHaveBeenCalledWith('warn', 'ca-bundle.not-written', expect.anything())

  mkdirSync(directory)
  vi.advanceTimersByTime(120_000)
  expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).toContain('BEGIN CERTIFICATE')
})

it('the daemon’s CA bundle keeps a configured CA while its file is missing', async () => {
  const directory = testDirectory()
  const { crt } = await createAuthority('shop')
  const env = {
    SSL_CERT_FILE: putFile(join(directory, 'ca.pem'), crt),
    ORIGIN_CA_BUNDLE: join(directory, 'bundle'),
  }
  useFakeClock()
  onTestFinished(maintainCaBundle(env, vi.fn()))

  rmSync(env.SSL_CERT_FILE)
  vi.advanceTimersByTime(120_000)
  expect(readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')).toContain(crt.trim())
})

it.each(['SSL_CERT_FILE', 'CURL_CA_BUNDLE', 'NODE_EXTRA_CA_CERTS'])(
  'the daemon’s CA bundle follows a renewed CA while the file of %s is missing, and reports that file',
  async (variable) => {
    const directory = testDirectory()
    const [kept, old, renewed] = await Promise.all([
      createAuthority('kept'),
      createAuthority('old'),
      createAuthority('renewed'),
    ])
    const path = putFile(join(directory, 'kept.pem'), kept.crt)
    const env = {
      [variable]: path,
      ORIGIN_CA_FILE: putFile(join(directory, 'ca.pem'), old.crt),
      ORIGIN_CA_BUNDLE: join(directory, 'bundle'),
    }
    const report = vi.fn()
    const bundleAfterStart = (changes = {}): string => {
      maintainCaBundle({ ...env, ...changes }, vi.fn(), report)()
      return readFileSync(env.ORIGIN_CA_BUNDLE, 'utf8')
    }
    bundleAfterStart()
    expect(report).toHaveBeenLastCalledWith([])

    rmSync(path)
    putFile(env.ORIGIN_CA_FILE, `${renewed.crt}\n`)
    const bundle = bundleAfterStart()
    expect([kept, old, renewed].map(({ crt }) => bundle.includes(crt.trim()))).toEqual([true, false, true])
    expect(report.mock.lastCall?.[0]).toMatchObject([
      { code: 'config.file-unusable', message: `the CA file ${path} (${variable}) does not exist` },
    ])

    // The CA is withdrawn once the variable names another file, even a missing one.
    expect(bundleAfterStart({ [variable]: `${path}.typo` })).not.toContain(kept.crt.trim())
  },
)
