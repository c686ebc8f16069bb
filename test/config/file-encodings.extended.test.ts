import { afterAll, describe, expect, it } from 'vitest'
import { asBootstrapped } from '../../src/config.ts'
import {
  EDGEVPN,
  errorAt,
  errorsOf,
  makeFiles,
  muster,
  read,
  short,
  TOKEN,
  testFiles,
  tokenFor,
} from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const networkOf = (text: string | Uint8Array, name = 'saved.yaml'): string =>
  read([files.write(name, text)]).settings.networkId
const utf16 = (text: string): Buffer => Buffer.from(`\uFEFF${text}`, 'utf16le')

describe('a configuration file', () => {
  const clean = muster('servers: 3')
  const network = networkOf(clean)

  it.each([
    ['with a byte-order mark', `\uFEFF${clean}`],
    ['in UTF-16', utf16(clean)],
    ['in big-endian UTF-16', utf16(clean).swap16()],
    ['in UTF-16 without a byte-order mark', Buffer.from(clean, 'utf16le')],
    ['with CRLF line endings', clean.replaceAll('\n', '\r\n')],
    ['with no-break spaces', clean.replaceAll('  ', '\u00A0 ').replaceAll(': ', ':\u00A0')],
    ['inside a Markdown code fence', `\`\`\`yaml\n${clean}\`\`\`\n`],
    ['with CR line endings', clean.replaceAll('\n', '\r')],
    ['with Unicode line separators', clean.replaceAll('\n', '\u2028')],
    ['with a byte-order mark after an empty line', `\n\uFEFF${clean}`],
    ['with trailing NUL bytes', `${clean}\0\0\0`],
    ['with a DOS end-of-file character', `${clean}\u001A`],
    ['with an empty second YAML document', `${clean}---\n# nothing\n`],
    ['with quotes around its numbers', muster('servers: "3"', 'expect: " 3"', 'vpn: {port: "51871"}')],
    [
      'with capitalised booleans and enum values',
      muster('discovery: {mdns: Yes, dht: "true"}', 'admission: Open '),
    ],
    ['with a trailing space inside a quoted value', muster('vpn: {cidr: "10.86.0.0/16 "}')],
  ])('is parsed correctly if it is written %s', (_how, text) => {
    expect(networkOf(text)).toBe(network)
  })

  it('is parsed with the values in distribution.env kept as literal strings, even if they look like numbers or booleans', () => {
    const env = '{UMASK: 0022, RATIO: 1.10, ID: 12345678901234567890, ON: true}'
    const text = `muster: {token: ${TOKEN}, distribution: {env: ${env}}}\n`
    expect(read([files.write('env.yaml', text)]).settings.cluster.k3s?.server.env).toEqual({
      UMASK: '0022',
      RATIO: '1.10',
      ID: '12345678901234567890',
      ON: 'true',
    })
  })

  it('is rejected if encoded in Latin-1, and the error names the first line that is not valid UTF-8', () => {
    const file = files.write('latin.yaml', Buffer.from(`# shop\n# Z\u00fcrich\n${clean}`, 'latin1'))
    expect(errorsOf([file]).map(short)).toEqual([errorAt('- -', 'not UTF-8', 'line 2')])
  })
})

describe('a cloud-config', () => {
  const block = `p2p: {network_token: ${EDGEVPN}, minimum_nodes: 3}\n`
  const machineWithFile = (name: string, text: string) => {
    const machine = testFiles()
    machine.write(name, text)
    return { machine, root: { root: machine.directory } }
  }

  it.each([
    ['follows an empty line', '\n#cloud-config\n'],
    ['follows "## template: jinja"', '## template: jinja\n#cloud-config\n'],
    ['follows nine comment lines', `${'# a comment\n'.repeat(9)}#kairos-config  \n`],
    ['ends in CRLF', '#cloud-config\r\n'],
  ])('is recognised even if its header line %s', (_where, header) => {
    const { root } = machineWithFile('oem/90_custom.yaml', `${header}${block}`)
    expect(read([], root).settings.expect).toBe(3)
  })

  it('is also read from a subdirectory of /oem, and is merged with the other cloud-configs in path order', () => {
    const { machine, root } = machineWithFile('oem/50/a.yaml', `#cloud-config\n${block}`)
    machine.write('oem/60.yml', '#cloud-config\np2p: {minimum_nodes: 5}\n')
    machine.write('oem/40/b/c.yaml', '#cloud-config\np2p: {minimum_nodes: 4}\n')
    const config = read([], root)
    expect(config.settings.expect).toBe(5)
    expect(config.sources).toEqual(['oem/40/b/c.yaml', 'oem/50/a.yaml', 'oem/60.yml'].map(machine.path))
  })

  it('may contain a second YAML document only if that document has no settings for muster', () => {
    const text = `#cloud-config\n${block}---\n`
    expect(read([files.write('more.yaml', `${text}hostname: x\n`)]).settings.expect).toBe(3)
    expect(errorsOf([files.write('more.yaml', `${text}k3s: {enabled: true}\n`)]).map(short)).toEqual([
      '3 -: contains more than one YAML document',
    ])
  })

  it.each(['# cloud-config', '#Cloud-Config', '#cloud_config'])(
    'is rejected with a hint to write #cloud-config if its header is misspelt as "%s"',
    (line) => {
      const errors = errorsOf([files.write('header.yaml', `${line}\n${block}hostname: x\n`)])
      const hint = /begin with the line #cloud-config, but line 1 is spelled differently$/
      expect(errors.map(({ hint }) => hint)).toEqual([hint, hint].map((each) => expect.stringMatching(each)))
    },
  )

  it('is skipped without an error if the file has no muster settings, even if the file is not valid UTF-8', () => {
    const { machine, root } = machineWithFile('oem/a.yaml', `#cloud-config\n${block}`)
    machine.write('oem/._a.yaml', Buffer.from([0, 5, 22, 7, 0xff, 0xfe, 0x80]))
    machine.write('oem/b.yaml', Buffer.from('#cloud-config\nhostname: z\u00fcrich\n', 'latin1'))
    expect(read([], root).settings.expect).toBe(3)
  })

  it('can take k3s arguments from a YAML anchor through a merge key (<<)', () => {
    const text = `#cloud-config\nx: &common {args: [--disable=traefik]}\n${block}k3s: {<<: *common}\n`
    const { settings } = read([files.write('merge.yaml', text)])
    expect(settings.cluster.k3s?.server.args).toEqual(['--disable=traefik'])
  })

  it.each([
    [
      'lacks the #cloud-config header',
      'oem/a.yaml',
      block,
      'is ignored, as by Kairos: none of its first ten lines is #cloud-config',
    ],
    [
      'has its token in the obsolete `kairos:` block',
      'oem/a.yaml',
      `#cloud-config\nkairos: {network_token: ${EDGEVPN}}\n`,
      'this token is ignored: Kairos renamed the `kairos:` block to `p2p:`',
    ],
    [
      'sets only a config_url, whose content Kairos has not passed to muster',
      'oem/a.yaml',
      '#cloud-config\nconfig_url: http://192.0.2.1/x\n',
      'this key points to a remote configuration, but kairos-agent has not passed that configuration to muster',
    ],
    [
      'has the file extension .txt',
      'etc/muster/muster.yaml.txt',
      muster(),
      'this file is ignored: its name does not end in .yaml',
    ],
  ])(
    'is listed as unusable in the "no configuration found" error if the file %s',
    (_, name, text, message) => {
      const { machine, root } = machineWithFile(name, text)
      const [none, why] = errorsOf([], root)
      expect(none?.message).toMatch(/^no configuration/)
      expect(why).toMatchObject({ file: machine.path(name), message })
    },
  )

  it.each([
    ['misspelt', `networktoken: ${EDGEVPN}`, 'this is not a Kairos key: did you mean `p2p.network_token`?'],
    ['empty', 'network_token: ""', 'is empty: there is no network token'],
  ])('is rejected with the line number if its p2p.network_token key is %s', (_, line, message) => {
    const file = files.write('typo.yaml', `#cloud-config\np2p:\n  minimum_nodes: 3\n  ${line}\n`)
    expect(errorsOf([file])).toEqual([expect.objectContaining({ file, line: 4, message })])
  })

  it('is accepted with an empty p2p.network_token if muster.token is set', () => {
    const text = `#cloud-config\np2p: {network_token: "", network_id: ""}\nmuster: {token: ${TOKEN}}\n`
    expect(read([files.write('both.yaml', text)]).settings.network).toBe('shop-12')
  })
})

it('muster reads the external datastore’s URL from K3S_DATASTORE_ENDPOINT if external_db_file names an environment file', () => {
  files.write('database.env', `# of the shop\nK3S_DATASTORE_ENDPOINT='postgres://k3s:pw@db/k3s'\n`)
  const text = `muster: {token: ${TOKEN}, distribution: {external_db_file: database.env}}\n`
  expect(read([files.write('db.yaml', text)]).k3s.externalDb?.current?.reveal()).toBe(
    'postgres://k3s:pw@db/k3s',
  )
})

describe('the error hint for an invalid configuration file', () => {
  it.each([
    ['a typographic dash', muster('expect: \u20133'), 'a typographic dash (U+2013)'],
    ['typographic quotes', muster('servers: \u201C3\u201D'), 'a typographic quotation mark (U+201C)'],
  ])('names the Unicode character if a line contains %s', (_what, text, expectedHint) => {
    expect(errorsOf([files.write('look.yaml', text)])[0]?.hint).toContain(
      `this line contains ${expectedHint}`,
    )
  })

  it.each([
    [
      'points out a missing space after a colon',
      'muster:\n  token:x\n  expect: 3\n',
      'a space is missing after the colon',
    ],
    [
      'suggests a colon if a line uses INI’s `key = value` syntax',
      '[muster]\ntoken = "x"\n',
      'write a colon and a space instead of =',
    ],
    [
      'says that a leftover heredoc EOF line belongs to a shell command',
      `${muster()}EOF\n`,
      'this line belongs to a shell command',
    ],
    [
      'points out a Git merge conflict marker',
      `<<<<<<< ours\n${muster()}`,
      'this line marks a merge conflict',
    ],
    ['identifies an office document by its ZIP signature', 'PK\u0003\u0004\n', 'an office document'],
    [
      'identifies an office document even if the file is not valid UTF-8',
      Buffer.from('PK\u0003\u0004\u0014\0\u00ff', 'latin1'),
      'an office document',
    ],
    [
      'points out the continuation line if the network token is split across two lines',
      muster().replace(TOKEN, `${TOKEN.slice(0, 40)}\n${TOKEN.slice(40)}`),
      'continues the one above',
    ],
    [
      'says that the file is a web page if the file starts with <html>',
      `<html>${muster()}`,
      'the file is a web page',
    ],
    [
      'says that the file is formatted text if the file is in RTF format',
      `{\\rtf1 ${muster()}}`,
      'the file is formatted text',
    ],
    [
      'suggests `muster:` if the top-level key is written as `MUSTER:`',
      'MUSTER: {}',
      'did you mean `muster:`?',
    ],
  ])('%s', (_what, text, expectedHint) => {
    expect(errorsOf([files.write('stray.yaml', text)])[0]?.hint).toContain(expectedHint)
  })

  it('is "did you mean muster.token?" if the key `token` is misspelt as `tokn`', () => {
    const errors = errorsOf([files.write('key.yaml', `muster: {tokn: ${TOKEN}}\n`)])
    expect(errors.map(({ hint }) => hint)).toEqual(['did you mean muster.token?'])
  })
})

describe('reading a network token', () => {
  const wrapped = EDGEVPN.replace(/.{76}/g, '$&\n')
  const networkOfTokenFile = (text: string | Uint8Array): string => {
    files.write('token', text)
    return networkOf('muster: {token_file: token, expect: 3, distribution: {kind: none}}')
  }
  const musterNetwork = networkOfTokenFile(TOKEN)
  const edgeVpnNetwork = networkOfTokenFile(EDGEVPN)

  it.each([
    ['quotes around the token', `"${TOKEN}"\n`],
    ['the token in a variable assignment', `export TOKEN="${TOKEN}"\n`],
    ['a YAML key before the token', `token: '${TOKEN}'\n`],
    ['the token in a JSON object', JSON.stringify({ token: TOKEN, expect: 3 })],
    [
      'a pasted shell prompt and command above the token',
      `$ muster token new --expect 3 --network shop-12\n${TOKEN}\n$ \n`,
    ],
    ['line breaks inside the token', TOKEN.replace(/.{40}/g, '$&\r\n')],
    ['trailing invisible characters', `${TOKEN}\u00A0\u200B\n`],
    ['PowerShell’s UTF-16 encoding', utf16(`${TOKEN}\r\n`)],
    [
      'a commented-out old token above the current token',
      `# muster1oldoldoldoldoldoldoldoldoldold\n${TOKEN}\n`,
    ],
    ['the e-mail quote marker ">" before each line', TOKEN.replace(/.{40}/g, '$&\n').replace(/^/gm, '> ')],
    ['shell line continuations', TOKEN.replace(/.{40}/g, '$&\\\n')],
    ['two tokens, and uses the first token', `${TOKEN}\n${tokenFor(3, 'other')}\n`],
  ])('extracts a muster token from a file that has %s', (_what, text) => {
    expect(networkOfTokenFile(text)).toBe(musterNetwork)
  })

  it.each([
    ['the token wrapped at 76 characters per line', wrapped],
    ['quotes around the token', `'${EDGEVPN}'`],
    ['the token in a variable assignment', `EDGEVPNTOKEN=${EDGEVPN}\n`],
    ['a pasted shell prompt and command above the token', `$ kairosctl generate-token\n${wrapped}\n`],
    ['a shell command above the token', `kairosctl generate-token\n${wrapped}\n`],
    ['spaces inside the token', wrapped.replaceAll('\n', ' ')],
    ['typographic quotes', `\u201C${EDGEVPN}\u201D`],
    ['zsh’s trailing percent sign after the token', `${EDGEVPN}%`],
    ['the token in a JSON object', JSON.stringify({ network_token: EDGEVPN, minimum_nodes: 3 })],
    ['the token inside a sentence', `The token is <b>${EDGEVPN}</b>.`],
    ['the e-mail quote marker ">" before each line', wrapped.replace(/^/gm, '> ')],
    ['quoted-printable line breaks', wrapped.replaceAll('\n', '=\n')],
    ['the token hyphenated across lines', wrapped.replaceAll('\n', '-\n')],
  ])('extracts a Kairos (EdgeVPN) token from a file that has %s', (_what, text) => {
    expect(networkOfTokenFile(text)).toBe(edgeVpnNetwork)
  })

  it('succeeds without a configuration file if MUSTER_TOKEN_FILE is set', () => {
    const machine = testFiles()
    const more = { root: machine.directory, env: { MUSTER_TOKEN_FILE: machine.write('token', TOKEN) } }
    expect(read([], more)).toMatchObject({ settings: { expect: 3 }, sources: [] })
    machine.write('etc/muster/muster.yaml.txt', 'muster: {servers: 1}\n')
    expect(errorsOf([], more).map(({ message }) => message)).toContainEqual(
      expect.stringContaining('is ignored: its name'),
    )
  })

  it('keeps an existing cluster’s network ID if that ID was derived from only the first line of a line-wrapped Kairos (EdgeVPN) token', () => {
    files.write('token', wrapped)
    const config = read([files.write('member.yaml', 'muster: {token_file: token, expect: 3}\n')])
    const first = networkOfTokenFile(wrapped.split('\n')[0] ?? '')
    expect(first).not.toBe(edgeVpnNetwork)
    expect(asBootstrapped(config, first).settings.networkId).toBe(first)
    expect(asBootstrapped(config, null).settings.networkId).toBe(edgeVpnNetwork)
    expect(asBootstrapped(config, edgeVpnNetwork)).toBe(config)
  })

  it('ignores line breaks inside a Kairos (EdgeVPN) token in a YAML literal block', () => {
    const block = (text: string): string =>
      `#cloud-config\np2p:\n  network_token: |\n${text.replace(/^/gm, '    ')}\nmuster: {expect: 3}\n`
    expect(networkOf(block(wrapped))).toBe(networkOf(block(EDGEVPN)))
  })

  it('fails if the start of a Kairos (EdgeVPN) token is cut off, and the error says how valid tokens begin', () => {
    const text = `#cloud-config\np2p: {network_token: "${EDGEVPN.slice(3)}"}\n`
    const message = 'the value is not a network token: EdgeVPN’s begin with b3Rw, and muster’s with muster1'
    expect(errorsOf([files.write('start.yaml', text)])[0]).toMatchObject({ line: 2, message })
  })

  it('warns about a truncated EdgeVPN token, but rejects a truncated muster token', () => {
    const text = `#cloud-config\np2p: {network_token: ${EDGEVPN.slice(0, 300)}}\n`
    expect(read([files.write('cut.yaml', text)]).warnings).toContainEqual(
      expect.objectContaining({
        code: 'config.cut-token',
        message: expect.stringContaining('missing (rendezvous, mdns, max_message_size)'),
      }),
    )
    const [error] = errorsOf([files.write('short.yaml', muster().replace(TOKEN, `"${TOKEN.slice(0, -2)}"`))])
    expect(error).toMatchObject({ line: 2, hint: 'copy the whole token again' })
  })
})

describe('the secret in a webhook’s key file', () => {
  const KEY = '0123456789abcdef0123456789abcdef'
  const keyOf = (text: string): string | undefined => {
    files.write('key', text)
    const block = muster('events: {webhook: "https://alerts.example", key_file: key}')
    return read([files.write('webhook.yaml', block)]).events?.key?.current?.reveal()
  }

  it.each([
    ['as the file’s only line', `${KEY}\n`],
    ['below a comment', `# for the receiver\r\n\r\n${KEY}\r\n`],
    ['as WEBHOOK_KEY=SECRET', `WEBHOOK_KEY=${KEY}\n`],
    ['as an exported variable in quotes', `export MUSTER_SECRET="${KEY}"\n`],
  ])('is read correctly if it is written %s', (_how, text) => {
    expect(keyOf(text)).toBe(KEY)
  })

  it('is read unchanged even if the secret starts with # or contains =', () => {
    expect(keyOf(`#${KEY}`)).toBe(`#${KEY}`)
    expect(keyOf(`a=${KEY}==`)).toBe(`a=${KEY}==`)
  })

  it('is rejected if the file contains two non-comment lines', () => {
    files.write('key', `${KEY}\n${KEY}\n`)
    const block = muster('events: {webhook: "https://alerts.example", key_file: key}')
    expect(errorsOf([files.write('webhook.yaml', block)]).map(short)).toEqual([
      errorAt('- -', 'several lines'),
    ])
  })
})

describe('validating a configuration file with thousands of unknown keys', () => {
  const keys = Array.from({ length: 10_000 }, (_, i) => `key-${i}: 1`)

  it.each([
    [
      'outside the muster block',
      `${muster()}${keys.join('\n')}\n`,
      'and 9980 more keys from here on are outside the `muster:` block',
    ],
    ['inside the muster block', muster(...keys), 'and 9980 more unknown keys from here on'],
  ])('reports the first 20 keys and counts the rest if the keys are %s', (_where, text, last) => {
    const errors = errorsOf([files.write('large.yaml', text)])
    expect(errors).toHaveLength(21)
    expect(errors.at(-1)?.message).toBe(last)
  })
})
