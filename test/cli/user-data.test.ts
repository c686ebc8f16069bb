import { execFileSync } from 'node:child_process'
import { afterAll, describe, expect, it } from 'vitest'
import { parse } from 'yaml'
import { makeFiles, read, TOKEN, tokenFor } from '../config/config-files.ts'
import { documentOf, run } from './run.ts'

const files = makeFiles()
afterAll(() => files.remove())

const SHA256 = 'ab'.repeat(32)
const BLOCK = `muster:\n  token: ${TOKEN}\n`

interface UserData {
  readonly write_files: readonly { readonly path: string; readonly content: string }[]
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
    ['only a `muster:` block', BLOCK],
    ['a byte order mark and CRLF line endings', `\uFEFF#cloud-config\n${BLOCK}`.replaceAll('\n', '\r\n')],
    ['tab-indented JSON syntax', JSON.stringify({ muster: { token: TOKEN } }, null, '\t')],
    ['JSON syntax', JSON.stringify({ muster: { token: TOKEN } })],
    ['`---` lines and an empty write_files', `#cloud-config\n---\nwrite_files: []\n${BLOCK}---\n`],
  ])('generates user data that installs muster from an input file with %s', async (_, text) => {
    const { code, stdout, stderr } = await userData(text)
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' })
    expect(stdout).toMatch(/^#cloud-config\n/)
    expect(parsed(stdout)).toEqual({
      write_files: [
        { path: '/etc/muster/muster.yaml', permissions: '0600', content: expect.stringContaining(TOKEN) },
        expect.objectContaining({ permissions: '0700', content: expect.stringContaining(SHA256) }),
        expect.objectContaining({ permissions: '0700', content: expect.stringContaining('install-muster') }),
      ],
    })
    expect(
      read([files.write('out.yaml', parsed(stdout).write_files[0]?.content ?? '')]).settings.expect,
    ).toBe(3)
  })

  it('preserves the values of the user’s own cloud-config keys in the generated user data', async () => {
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
      write_files: [expect.anything(), expect.anything(), expect.anything(), ...before.write_files],
    })
  })

  it.each([
    ['an Ansible template', '#cloud-config\nhostname: {{ name }}\nusers:\n  - {{ user }}\n'],
    ['a cloud-init template', '## template: jinja\n#cloud-config\n{% if a %}\nfqdn: a\n{% endif %}\n'],
    [
      'a Terraform template',
      `#cloud-config\npackages: [\${a}]\n%{ if b ~}\n\${yamlencode({c = "d"})}\n%{ endif ~}\n`,
    ],
    ['an envsubst template', '#cloud-config\nhostname: $NAME\n'],
  ])('leaves the template syntax unchanged if the input is %s', async (_, own) => {
    const { stdout } = await userData(own + BLOCK)
    expect(stdout.slice(0, own.length)).toBe(own)
    expect(stdout.slice(own.length)).not.toMatch(/[${]/)
  })

  it.each([
    [
      'exceeds the size limit of Amazon EC2',
      'too large for Amazon EC2 (16384);',
      `#cloud-config\nfinal_message: ${'é'.repeat(8_000)}\n${BLOCK}`,
    ],
    ['has a template placeholder as its token', 'only partly checked', 'muster:\n  token: {{ token }}\n'],
    [
      'sets a proxy only for apt',
      'covers only the installation',
      `#cloud-config\napt: {proxy: "http://proxy.example"}\n${BLOCK}`,
    ],
  ])('succeeds with a warning if the cloud-config %s', async (_, warning, text) => {
    expect(await userData(text)).toMatchObject({ code: 0, stderr: expect.stringContaining(warning) })
  })

  it('writes the shell-quoted package URL, and the matching entry of the --checksum file, into the install script', async () => {
    const url = "https://files.example/it's$(false)/m.deb?a=1&b=$HOME"
    const list = files.write('SUMS', `${SHA256}  other.deb\n${'cd'.repeat(32)}  dist/m.deb\n`)
    const ran = await userData(BLOCK, '--url', url, '--checksum', list, '--retry-for', '2m', '--json')
    const script = parsed((documentOf(ran) as { userData: string }).userData).write_files[1]?.content
    const input = `${script?.split('\n\n')[0]}\necho "$url $sha256 $retry_seconds"`
    expect(execFileSync('sh', { input, encoding: 'utf8' })).toBe(`${url} ${'cd'.repeat(32)} 120\n`)
  })

  it('accepts the path of a manifest that exists only on the target machines', async () => {
    expect(await userData(`${BLOCK}  distribution: {manifests: [/srv/none/shop.yaml]}\n`)).toMatchObject({
      code: 0,
    })
  })

  it('warns if the token is for a single-machine cluster', async () => {
    expect((await userData(`muster: {token: ${tokenFor(1)}}`)).stderr).toContain('only one machine')
  })

  it.each([
    ['a file path as --url', 'not an HTTP or HTTPS URL', BLOCK, ['--url', './muster.deb']],
    ['a --checksum that is too short', 'has 63 digits', BLOCK, ['--checksum', SHA256.slice(1)]],
    ['no-break spaces', 'in.yaml:2: has a no-break space', BLOCK.replaceAll(' ', '\u00a0'), []],
    [
      'a no-break space in valid YAML',
      'in.yaml:3: has a no-break space',
      `#cloud-config\napt:\n\u00a0 a: b\n${BLOCK}`,
      [],
    ],
    ['a code fence', 'in.yaml:1: has a code fence', `\`\`\`yaml\n${BLOCK}\`\`\`\n`, []],
    ['a misspelled setting', 'in.yaml:3: muster.tokn', `${BLOCK}  tokn: 1\n`, []],
    ['a cloud-config without a `muster:` block', 'no `muster:` block', '#cloud-config\nruncmd: []\n', []],
    ['a token_file key', 'replace token_file with the token itself', 'muster: {token_file: /etc/token}', []],
    [
      'a relative manifest path that write_files does not create',
      'add the file to `write_files`',
      `${BLOCK}  distribution: {manifests: [shop.yaml]}\n`,
      [],
    ],
    [
      'a file path as a download checksum',
      'replace the path with the checksum’s 64 hexadecimal digits',
      `${BLOCK}  distribution: {download: {amd64: {checksum: SUMS}}}\n`,
      [],
    ],
    ['a runcmd that is not a list', 'runcmd: must be a list', `#cloud-config\nruncmd: reboot\n${BLOCK}`, []],
    ['a duplicate YAML key', 'appears twice', `#cloud-config\nruncmd: [a]\nruncmd: [b]\n${BLOCK}`, []],
    [
      'a cloud-config that already writes muster.yaml',
      'already writes',
      `#cloud-config\nwrite_files: [{path: /etc/muster/muster.yaml}]\n${BLOCK}`,
      [],
    ],
    [
      'write_files inside a Jinja condition',
      'write_files: is inside a condition',
      `#cloud-config\n{% if a %}\nwrite_files: []\n{% endif %}\n${BLOCK}`,
      [],
    ],
    [
      'a template placeholder as write_files',
      'write_files: must be a list',
      `#cloud-config\nwrite_files:\n{{ files }}\n${BLOCK}`,
      [],
    ],
    [
      'a template with a misspelled setting',
      'in.yaml:5: muster.tokn',
      '#cloud-config\na: {{ a }}\nmuster:\n  token: {{ token }}\n  tokn: 1\n',
      [],
    ],
    [
      'an Ubuntu autoinstall file',
      'under `autoinstall.user-data`',
      `#cloud-config\nautoinstall: {version: 1}\n${BLOCK}`,
      [],
    ],
    [
      'a cloud_init_modules list without write_files',
      'add `- write_files` to this list',
      `#cloud-config\ncloud_init_modules: [ssh]\n${BLOCK}`,
      [],
    ],
    ['an empty write_files entry', 'would write no files', `#cloud-config\nwrite_files:\n-\n${BLOCK}`, []],
    [
      'YAML that cloud-init cannot parse',
      'would ignore the whole file',
      `#cloud-config\nruncmd: [[curl, http://a.example/?b]]\n${BLOCK}`,
      [],
    ],
    ['two YAML documents', 'more than one YAML document', `#cloud-config\n${BLOCK}---\nhostname: a\n`, []],
    ['a Kairos `k3s:` block', 'Kairos block', `#cloud-config\nk3s: {enabled: true}\n${BLOCK}`, []],
    [
      'a `muster:` block that uses a YAML anchor from outside the block',
      'cannot share YAML anchors',
      `#cloud-config\nx: &t ${TOKEN}\nmuster: {token: *t}\n`,
      [],
    ],
  ])('exits with 2 and explains the error if given %s', async (_, message, text, options) => {
    const { code, stdout, stderr } = await userData(text, ...options)
    expect({ code, stdout }).toEqual({ code: 2, stdout: '' })
    expect(stderr).toContain(message)
    expect(stderr).not.toContain(TOKEN)
  })
})
