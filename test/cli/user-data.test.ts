import { execFileSync } from 'node:child_process'
import { afterAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { makeFiles, read, TOKEN, tokenFor } from '../config/config-files.ts'
import { documentOf, run } from './run.ts'

const files = makeFiles()
afterAll(() => files.remove())

const SHA256 = 'ab'.repeat(32)
const BLOCK = `muster:\n  token: ${TOKEN}\n`
const START = 'systemctl enable --now muster'

interface UserData {
  readonly write_files: readonly { readonly path: string; readonly content: string }[]
  readonly runcmd: readonly unknown[]
}

const userData = (text: string, ...options: string[]): ReturnType<typeof run> =>
  run([
    'user-data',
    files.write('in.yaml', text),
    '--url',
    'https://files.example/muster.deb',
    '--checksum',
    SHA256,
    ...options,
  ])

/** cloud-init reads YAML 1.1. */
const parsed = (text: string): UserData => parse(text, { version: '1.1' })

describe('muster user-data', () => {
  it.each([
    ['a plain block', BLOCK],
    ['a BOM and CRLF', `\uFEFF#cloud-config\n${BLOCK}`.replaceAll('\n', '\r\n')],
    ['JSON', JSON.stringify({ muster: { token: TOKEN } })],
    ['document markers and empty lists', `#cloud-config\n---\nruncmd:\nwrite_files: []\n${BLOCK}---\n`],
  ])('turns %s into a private configuration file, a script and a start command', async (_, text) => {
    const { code, stdout, stderr } = await userData(text)
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' })
    expect(stdout).toMatch(/^#cloud-config\n/)
    expect(parsed(stdout)).toEqual({
      write_files: [
        { path: '/etc/muster/muster.yaml', permissions: '0600', content: expect.stringContaining(TOKEN) },
        expect.objectContaining({ permissions: '0700', content: expect.stringContaining(SHA256) }),
      ],
      runcmd: [START],
    })
    expect(
      read([files.write('out.yaml', parsed(stdout).write_files[0]?.content ?? '')]).settings.expect,
    ).toBe(3)
  })

  it('keeps the meaning of the user’s own keys', async () => {
    const own = `#cloud-config
ssh_pwauth: no
growpart: {mode: "off"}
timezone:
bootcmd: &commands [[echo, "1"]]
runcmd: *commands
write_files:
  - {path: /a, permissions: 0644, content: !!binary aGk=}
  - path: /b
    content: |
      #cloud-config
      \tno-break\u00a0space
`
    const before = parsed(own)
    expect(parsed((await userData(own + BLOCK)).stdout)).toEqual({
      ...before,
      write_files: [...before.write_files, expect.anything(), expect.anything()],
      runcmd: [...before.runcmd, START],
    })
  })

  it('passes the URL to the shell as text, and finds the checksum in a list', async () => {
    const url = "https://files.example/it's$(false)/m.deb?a=1&b=$HOME"
    const list = files.write('SUMS', `${SHA256}  other.deb\n${'cd'.repeat(32)}  dist/m.deb\n`)
    const ran = await userData(BLOCK, '--url', url, '--checksum', list, '--retry-for', '2m', '--json')
    const script = parsed((documentOf(ran) as { userData: string }).userData).write_files[1]?.content
    const input = `${script?.split('\n\n')[0]}\necho "$url $sha256 $retry_seconds"`
    expect(execFileSync('sh', { input, encoding: 'utf8' })).toBe(`${url} ${'cd'.repeat(32)} 120\n`)
  })

  it('accepts a manifest that only the machines have', async () => {
    expect(await userData(`${BLOCK}  distribution: {manifests: [/srv/none/shop.yaml]}\n`)).toMatchObject({
      code: 0,
    })
  })

  it('warns about a token for one machine', async () => {
    expect((await userData(`muster: {token: ${tokenFor(1)}}`)).stderr).toContain('only one machine')
  })

  it.each([
    ['not an HTTP or HTTPS URL', BLOCK, ['--url', './muster.deb']],
    ['has 63 digits', BLOCK, ['--checksum', SHA256.slice(1)]],
    ['in.yaml:3: muster.tokn', `${BLOCK}  tokn: 1\n`, []],
    ['no `muster:` block', '#cloud-config\nruncmd: []\n', []],
    ['replace token_file with the token itself', 'muster: {token_file: /etc/token}', []],
    ['add the file to `write_files`', `${BLOCK}  distribution: {manifests: [shop.yaml]}\n`, []],
    [
      'replace the path with the checksum’s 64 hexadecimal digits',
      `${BLOCK}  distribution: {download: {amd64: {checksum: SUMS}}}\n`,
      [],
    ],
    ['runcmd: must be a list', `#cloud-config\nruncmd: reboot\n${BLOCK}`, []],
    ['appears twice', `#cloud-config\nruncmd: [a]\nruncmd: [b]\n${BLOCK}`, []],
    ['already writes', `#cloud-config\nwrite_files: [{path: /etc/muster/muster.yaml}]\n${BLOCK}`, []],
    ['Jinja template', `## template: jinja\n#cloud-config\n${BLOCK}`, []],
    ['Kairos block', `#cloud-config\nk3s: {enabled: true}\n${BLOCK}`, []],
    ['cannot share YAML anchors', `#cloud-config\nx: &t ${TOKEN}\nmuster: {token: *t}\n`, []],
  ])('refuses with "%s"', async (message, text, options) => {
    const { code, stdout, stderr } = await userData(text, ...options)
    expect({ code, stdout }).toEqual({ code: 2, stdout: '' })
    expect(stderr).toContain(message)
    expect(stderr).not.toContain(TOKEN)
  })
})
