import { readdirSync, readFileSync, statSync } from 'node:fs'
import { beforeEach, describe, expect, it } from 'vitest'
import { obtainRecoveryKey } from '../../src/cli/image/recovery-key.ts'
import type { Io } from '../../src/cli/terminal/io.ts'
import { readDiskConfig } from '../../src/config/image/disk-config.ts'
import { deriveRecoveryKeyPair, newRecoveryKey } from '../../src/host/os/encrypted-layout/recovery-key.ts'
import { type Files, TOKEN, testFiles } from '../config/config-files.ts'
import { run, Screen } from './run.ts'

let files: Files
beforeEach(() => {
  files = testFiles()
})

const saved = (top: string, muster = '') =>
  files.write('shop.yaml', `#cloud-config\nmuster: {token: ${TOKEN}, ${muster}}\n${top}`)
const read = (top: string, muster = '') => readDiskConfig(saved(top, muster), false, {})
const ON = 'disk_encryption: true\n'
const bucket = (file: string) => `backups: {s3: "https://s3.example.org/shop", s3_credentials_file: ${file}}`

describe('the recovery key for encrypted disks', () => {
  /** Runs the key prompt. Each answer is computed from the displayed key. Null means that there is no terminal. */
  async function build(answers: ((shown: string) => string)[] | null, file?: string) {
    const stderr = new Screen()
    const shown = () => /(\w{5}-){7}\w{5}/.exec(stderr.text)?.[0] ?? ''
    const stdin = {
      isTTY: answers !== null,
      async *[Symbol.asyncIterator]() {
        yield `${answers?.shift()?.(shown()) ?? ''}\n`
      },
    }
    const io = { stdin, stderr, env: { MUSTER_CONTEXTS: files.path('home/contexts.yaml') } } as unknown as Io
    const publicHalf = await obtainRecoveryKey(read(ON).config.settings, file, {
      io,
      printNote: () => undefined,
    })
    return { publicHalf, key: shown(), output: stderr.text }
  }

  it('must be retyped by the user during the first `image build`, which saves only the public key for later builds', async () => {
    const mistype = (key: string) => `${key.startsWith('c') ? 'b' : 'c'}${key.slice(1)}`
    const { publicHalf, key, output } = await build([
      () => '',
      mistype,
      () => '',
      (shown) => shown.toUpperCase().replaceAll('-', ' '),
    ])
    expect(output).toContain('typing error')
    expect(publicHalf).toBe(deriveRecoveryKeyPair(key).publicHalf)
    expect(Object.keys(JSON.parse(publicHalf))).toEqual(['kty', 'crv', 'x', 'y'])
    expect(
      readdirSync(files.path('home')).map((name) => readFileSync(files.path(`home/${name}`), 'utf8')),
    ).toEqual([publicHalf])
    expect(await build(null)).toMatchObject({ publicHalf })
  })

  it('must be confirmed on a terminal when `image build` generates it, or else the build fails', async () => {
    await expect(build([])).rejects.toThrow('nothing was built')
    await expect(build(null)).rejects.toThrow('no terminal')
  })

  it('is read from the file given to `image build --recovery-key`, or is generated and saved there if the file does not exist', async () => {
    const { publicHalf } = await build(null, files.path('key'))
    expect(deriveRecoveryKeyPair(readFileSync(files.path('key'), 'utf8'))).toMatchObject({ publicHalf })
    expect(statSync(files.path('key')).mode & 0o777).toBe(0o600)
    const key = newRecoveryKey()
    const ofWindows = await build(null, files.write('key', Buffer.from(`\ufeff${key}\r\n`, 'utf16le')))
    expect(ofWindows.publicHalf).toBe(deriveRecoveryKeyPair(key).publicHalf)
    await expect(build(null, files.write('notes', 'milk'))).rejects.toThrow('recovery key is invalid')
  })
})

describe('validating a cloud-config’s disk encryption settings', () => {
  it('S3 credentials are copied to the disk image’s /oem partition only if disk_encryption is enabled', () => {
    files.write('secrets/s3', 'keys')
    expect([...read(ON, bucket('./secrets/s3')).oemFiles]).toEqual([['secrets/s3', 'keys']])
    expect(() => read('disk_encryption: no', bucket('secrets/s3'))).toThrow('not copied into the disk image')
  })

  it.each([
    ['S3 credentials inside the OS image', '', bucket('/etc/muster/s3'), 'which is not encrypted'],
    ['an S3 credentials path that starts with ../', '', bucket('../s3'), 'cannot have this name'],
    ['S3 credentials at a reserved path', '', bucket('encrypted/new'), 'cannot have this name'],
    ['a missing S3 credentials file', '', bucket('missing'), 'does not exist'],
    ['a plain-text password', 'users: [{name: anna, passwd: open}]', '', 'password of anna in clear text'],
    ['an unhashed chpasswd password', 'chpasswd: {list: "root:open"}', '', 'password of root in clear text'],
  ])('the image build rejects %s if disk_encryption is enabled', (_, top, muster, words) => {
    expect(() => read(`${ON}${top}`, muster)).toThrow(words)
  })

  it.each([
    ['disk_encryption has the invalid value "luks"', 'disk_encryption: luks', 'neither true nor false'],
    ['TPM unlocking is requested', 'disk_encryption: {tpm: true, tang: ["http://a"]}', 'the one key `tang`'],
    ['the list of Tang servers is empty', 'disk_encryption: {tang: []}', 'names no server'],
    ['a Tang URL has no scheme', 'disk_encryption: {tang: [192.168.1.1]}', 'not the URL of a tang server'],
    [
      'a Tang server’s thumbprint is malformed',
      'disk_encryption: {tang: [{url: "http://a", thumbprint: any}]}',
      'not the thumbprint',
    ],
    ['a Tang server’s URL uses HTTPS', 'disk_encryption: {tang: ["https://a"]}', 'needs no https'],
    ['disk_encryption has no value', 'disk_encryption:', 'is empty'],
    ['the key disk_encryption is misspelt', 'disk_encrytion: true', 'nothing reads this key'],
  ])('`image build` exits with 2 if %s', async (_, top, words) => {
    expect(await run(['image', 'build', saved(top)])).toMatchObject({
      code: 2,
      stderr: expect.stringContaining(words),
    })
  })

  it('`image make` rejects disk_encryption, and points to `image build`', async () => {
    expect((await run(['image', 'make', 'os.tar', saved(ON)])).stderr).toContain(
      'name the system in `image.from`',
    )
    expect((await run(['image', 'build', saved(''), '--recovery-key', files.path('key')])).stderr).toContain(
      'does not enable encryption',
    )
  })
})
