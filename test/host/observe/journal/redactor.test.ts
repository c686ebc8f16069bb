import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { passwordsInFiles } from '../../../../src/host/observe/journal/daemon-secrets.ts'
import {
  encodingsOfBytes,
  encodingsOfText,
  extractSecretStrings,
  readSecretsIn,
} from '../../../../src/host/observe/journal/known-secrets.ts'
import { Redactor } from '../../../../src/host/observe/journal/redactor.ts'
import { putFile, testDirectory } from '../../../directories.ts'

const CA = 'ab'.repeat(32)
const KEY = [
  '-----BEGIN EC PRIVATE KEY-----',
  'MHcCAQEEIIrYSSNQFaA2Hwf1duRSxKtLYX5',
  'bW9yZQ==',
  '-----END EC PRIVATE KEY-----',
]

describe('the redaction of secret-looking text in logs', () => {
  it.for([
    ['a network token', 'joining with muster1EbQp7QFLnTdx3nKb3RtXq8Uz', 'EbQp7'],
    ['a k3s token', `level=info msg="token K10${CA}::server:0123456789abcdef"`, '0123456789abcdef'],
    ['a kubeadm bootstrap token', 'kubeadm join --token abcdef.0123456789abcdef', '0123456789abcdef'],
    ['a private key', KEY.join('\n'), 'MHcCAQEE'],
    ['a private key in base64', `it is ${Buffer.from(KEY.join('\n')).toString('base64')}, they say`, 'LS0t'],
    ['a private key in JSON', JSON.stringify({ msg: KEY.join('\n') }), 'MHcCAQEE'],
    ['a password in a URL', 'cannot reach postgres://k3s:s3cr3t/9@db.example:5432/k3s', 's3cr3t'],
    ['the password in a MySQL connection string', 'dsn is k3s:s3cr3t@tcp(db.example:3306)/k3s', 's3cr3t'],
    ['HTTP credentials', 'Authorization: Basic bm9kZTpwYXNzd29yZA==', 'bm9k'],
    ['a service account token', 'Bearer eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJr.c2lnbmF0dXJl', 'eyJ'],
    [
      'the value of a flag such as --etcd-s3-secret-key',
      'starting with --etcd-s3-secret-key=wJalrXUtnFEMI and more',
      'wJalr',
    ],
    ['the quoted value of a "password" field', '{"password":"correct horse battery"}', 'horse'],
    ['a quoted secret inside JSON', JSON.stringify({ msg: '{"token":"correct horse"}' }), 'horse'],
  ] as const)('removes %s', ([, text, secret]) => {
    const shown = new Redactor([]).redact(text)
    expect(shown).not.toContain(secret)
    expect(shown).toContain('[secret]')
  })

  it('removes every line of a multi-line private key, and keeps the surrounding lines', () => {
    const redactor = new Redactor([])
    const shown = ['before', ...KEY, 'after'].map((line) => redactor.redactLine('k3s', line))
    expect(shown).toEqual(['before', '[secret]', '[secret]', '[secret]', '[secret]', 'after'])
  })

  it('keeps ordinary diagnostic log lines unchanged', () => {
    for (const line of [
      'time="2026-01-02T03:04:05Z" level=info msg="Running kube-apiserver --service-account-key-file=/var/lib/rancher/k3s/server/tls/service.key"',
      'E0102 03:04:05.678901 12 pod_workers.go:965] "Error syncing pod" pod="kube-system/coredns-6799fbcd5-x2x9f"',
      'failed to pull https://registry.example.org:5000/app@sha256:0123456789abcdef',
    ])
      expect(new Redactor([]).redact(line)).toBe(line)
  })
})

describe('redaction of known secrets', () => {
  it('removes a binary secret that appears in hex, base64 or base64url', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 32, maxLength: 32 }), (bytes) => {
        const redactor = new Redactor(encodingsOfBytes(bytes))
        for (const form of ['hex', 'base64', 'base64url'] as const) {
          const text = Buffer.from(bytes).toString(form).replace(/=+$/, '')
          expect(redactor.redact(`x ${text} y`)).not.toContain(text)
        }
      }),
    )
  })

  it('replaces a password with "[secret]" whether it appears as plain text, URL-encoded or in base64', () => {
    const redactor = new Redactor(encodingsOfText('p@ss "word" 1'))
    for (const form of ['p@ss "word" 1', 'p%40ss%20%22word%22%201', 'cEBzcyAid29yZCIgMQ'])
      expect(redactor.redact(`user=k3s pw ${form}`)).toBe('user=k3s pw [secret]')
  })
})

describe('the secrets that log redaction reads from configuration files', () => {
  it('include the access key ID and secret key of an S3 credentials file, but not the region', () => {
    const directory = mkdtempSync(join(tmpdir(), 'muster-keys-'))
    const file = join(directory, 'credentials')
    const [id, key] = ['onlylettersandnothingelse', '0b9a7c1e-4f5d-4e0a-9c38-1f2e3d4c5b6a']
    writeFileSync(
      file,
      `[default]\naws_access_key_id = ${id}\naws_secret_access_key=${key}\nregion = eu-central-1\n`,
    )
    const settings = { backups: { s3: { credentialsFile: file } } }
    const redactor = new Redactor(passwordsInFiles(settings))
    rmSync(directory, { recursive: true })
    expect(redactor.redact(`${id} ${key} eu-central-1`)).toBe('[secret] [secret] eu-central-1')
    expect(passwordsInFiles(settings)).toEqual([])
  })

  it('include keys, tokens and passwords, but not certificates, paths or names', () => {
    const key = KEY.join('\n')
    const kubeconfig = `server: https://127.0.0.1:6443
certificate-authority-data: ${Buffer.from('-----BEGIN CERTIFICATE-----').toString('base64')}
client-certificate: /var/lib/k0s/kubelet/pki/kubelet-client-current.pem
user: my-long-machine-name-12
client-key-data: ${Buffer.from(key).toString('base64')}`
    const words = extractSecretStrings(kubeconfig)
    expect(words).toContain('MHcCAQEEIIrYSSNQFaA2Hwf1duRSxKtLYX5')
    expect(words).toContain(Buffer.from(key).toString('base64').replace(/=+$/, ''))
    for (const open of ['LS0tLS1CRUdJTiBDRVJU', 'kubelet-client', 'machine-name'])
      expect(words.join(' ')).not.toContain(open)
    expect(extractSecretStrings(`K10${CA}::server:0123456789abcdef0123\n`)).toContain('0123456789abcdef0123')
  })
})

it('a file that cannot be read does not keep the secrets of the other files from being redacted', async () => {
  const secret = 'K10abcdef0123456789ABCDEF'
  const readable = putFile(join(testDirectory(), 'token'), secret)
  expect(await readSecretsIn(['/proc/self/mem', readable])).toContain(secret)
})
