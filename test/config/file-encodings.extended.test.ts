import { afterAll, describe, expect, it, onTestFinished } from 'vitest'
import { asBootstrapped } from '../../src/config.ts'
import { EDGEVPN, errorsOf, makeFiles, muster, read, short, TOKEN, tokenFor } from './config-files.ts'

const files = makeFiles()
afterAll(() => files.remove())

const networkOf = (text: string | Uint8Array, name = 'saved.yaml'): string =>
  read([files.write(name, text)]).settings.networkId
const utf16 = (text: string): Buffer => Buffer.from(`\uFEFF${text}`, 'utf16le')

describe('a file', () => {
  const clean = muster('servers: 3')
  const network = networkOf(clean)

  it.each([
    ['with a byte-order mark', `\uFEFF${clean}`],
    ['in UTF-16', utf16(clean)],
    ['in UTF-16 of the other order', utf16(clean).swap16()],
    ['in UTF-16 without a mark', Buffer.from(clean, 'utf16le')],
    ['with line ends of Windows', clean.replaceAll('\n', '\r\n')],
    ['with no-break spaces', clean.replaceAll('  ', '\u00A0 ').replaceAll(': ', ':\u00A0')],
    ['in the fence of a code block', `\`\`\`yaml\n${clean}\`\`\`\n`],
    ['with line ends of old Macs', clean.replaceAll('\n', '\r')],
    ['with line separators', clean.replaceAll('\n', '\u2028')],
    ['joined to an empty one that had a byte-order mark', `\n\uFEFF${clean}`],
    ['with the end that DOS writes', `${clean}\u001A`],
    ['with an empty document below it', `${clean}---\n# nothing\n`],
    ['with quotes around its numbers', muster('servers: "3"', 'expect: " 3"', 'vpn: {port: "51871"}')],
    ['with words as people write them', muster('discovery: {mdns: Yes, dht: "true"}', 'admission: Open ')],
    ['with spaces inside of quotes', muster('vpn: {cidr: "10.86.0.0/16 "}')],
  ])('%s is read', (_how, text) => {
    expect(networkOf(text)).toBe(network)
  })

  it('keeps the texts of an environment as they are written', () => {
    const env = '{UMASK: 0022, RATIO: 1.10, ID: 12345678901234567890, ON: true}'
    const text = `muster: {token: ${TOKEN}, distribution: {env: ${env}}}\n`
    expect(read([files.write('env.yaml', text)]).settings.cluster.k3s?.server.env).toEqual({
      UMASK: '0022',
      RATIO: '1.10',
      ID: '12345678901234567890',
      ON: 'true',
    })
  })

  it('in another encoding is refused at the line where that shows', () => {
    const file = files.write('latin.yaml', Buffer.from(`# shop\n# Z\u00fcrich\n${clean}`, 'latin1'))
    expect(errorsOf([file]).map(short)).toEqual([
      '- -: is not UTF-8 text: line 2 contains a character in another encoding',
    ])
  })
})

describe('a cloud-config', () => {
  const block = `p2p: {network_token: ${EDGEVPN}, minimum_nodes: 3}\n`
  const inPlaces = (name: string, text: string) => {
    const machine = makeFiles()
    onTestFinished(() => machine.remove())
    machine.write(name, text)
    return { machine, root: { root: machine.directory } }
  }

  it.each([
    ['below an empty line', '\n#cloud-config\n'],
    ['below the line of a template', '## template: jinja\n#cloud-config\n'],
    ['below nine lines of comment', `${'# a comment\n'.repeat(9)}#kairos-config  \n`],
    ['with line ends of Windows', '#cloud-config\r\n'],
  ])('has its header %s, where Kairos finds it too', (_where, header) => {
    const { root } = inPlaces('oem/90_custom.yaml', `${header}${block}`)
    expect(read([], root).settings.expect).toBe(3)
  })

  it('may stand in folders within folders, and is merged by name', () => {
    const { machine, root } = inPlaces('oem/50/a.yaml', `#cloud-config\n${block}`)
    machine.write('oem/60.yml', '#cloud-config\np2p: {minimum_nodes: 5}\n')
    machine.write('oem/40/b/c.yaml', '#cloud-config\np2p: {minimum_nodes: 4}\n')
    const config = read([], root)
    expect(config.settings.expect).toBe(5)
    expect(config.sources).toEqual(['oem/40/b/c.yaml', 'oem/50/a.yaml', 'oem/60.yml'].map(machine.path))
  })

  it('of several documents is its first one, as in Kairos, unless another has something for muster', () => {
    const text = `#cloud-config\n${block}---\n`
    expect(read([files.write('more.yaml', `${text}hostname: x\n`)]).settings.expect).toBe(3)
    expect(errorsOf([files.write('more.yaml', `${text}k3s: {enabled: true}\n`)]).map(short)).toEqual([
      '3 -: contains more than one YAML document',
    ])
  })

  it.each(['# cloud-config', '#Cloud-Config', '#cloud_config'])('needs its header, not %s', (line) => {
    const faults = errorsOf([files.write('header.yaml', `${line}\n${block}hostname: x\n`)])
    const hint = /begin with the line #cloud-config, but line 1 is spelled differently$/
    expect(faults.map(({ hint }) => hint)).toEqual([hint, hint].map((each) => expect.stringMatching(each)))
  })

  it('of another program, which is no text, is none of muster’s business', () => {
    const { machine, root } = inPlaces('oem/a.yaml', `#cloud-config\n${block}`)
    machine.write('oem/._a.yaml', Buffer.from([0, 5, 22, 7, 0xff, 0xfe, 0x80]))
    machine.write('oem/b.yaml', Buffer.from('#cloud-config\nhostname: z\u00fcrich\n', 'latin1'))
    expect(read([], root).settings.expect).toBe(3)
  })

  it('may repeat a block by its YAML anchor', () => {
    const text = `#cloud-config\nx: &common {args: [--disable=traefik]}\n${block}k3s: {<<: *common}\n`
    const { settings } = read([files.write('merge.yaml', text)])
    expect(settings.cluster.k3s?.server.args).toEqual(['--disable=traefik'])
  })

  it.each([
    ['oem/a.yaml', block, 'is ignored, as by Kairos: none of its first ten lines is #cloud-config'],
    [
      'oem/a.yaml',
      `#cloud-config\nkairos: {network_token: ${EDGEVPN}}\n`,
      'this token is ignored: Kairos renamed the `kairos:` block to `p2p:`',
    ],
    [
      'oem/a.yaml',
      '#cloud-config\nconfig_url: http://192.0.2.1/x\n',
      'this key points to a remote configuration, but kairos-agent has not passed that configuration to muster',
    ],
    ['etc/muster/muster.yaml.txt', muster(), 'this file is ignored: its name does not end in .yaml'],
  ])('or a file %s that does not count is named where there is no other', (name, text, message) => {
    const { machine, root } = inPlaces(name, text)
    const [none, why] = errorsOf([], root)
    expect(none?.message).toMatch(/^no configuration/)
    expect(why).toMatchObject({ file: machine.path(name), message })
  })

  it.each([
    [`networktoken: ${EDGEVPN}`, 'this is not a Kairos key: did you mean `p2p.network_token`?'],
    ['network_token: ""', 'is empty: there is no network token'],
  ])('whose token is not there for %s says so at its line', (line, message) => {
    const file = files.write('typo.yaml', `#cloud-config\np2p:\n  minimum_nodes: 3\n  ${line}\n`)
    expect(errorsOf([file])).toEqual([expect.objectContaining({ file, line: 4, message })])
  })

  it('may leave its token empty where muster has one', () => {
    const text = `#cloud-config\np2p: {network_token: "", network_id: ""}\nmuster: {token: ${TOKEN}}\n`
    expect(read([files.write('both.yaml', text)]).settings.network).toBe('shop-12')
  })
})

it('the address of a datastore may stand in a file of variables', () => {
  files.write('database.env', `# of the shop\nK3S_DATASTORE_ENDPOINT='postgres://k3s:pw@db/k3s'\n`)
  const text = `muster: {token: ${TOKEN}, distribution: {external_db_file: database.env}}\n`
  expect(read([files.write('db.yaml', text)]).k3s.externalDb?.reveal()).toBe('postgres://k3s:pw@db/k3s')
})

describe('what only looks right', () => {
  it.each([
    ['a typographic dash', muster('expect: \u20133'), 'a typographic dash (U+2013)'],
    ['typographic quotes', muster('servers: \u201C3\u201D'), 'a typographic quotation mark (U+201C)'],
  ])('is named: %s', (_what, text, is) => {
    expect(errorsOf([files.write('look.yaml', text)])[0]?.hint).toContain(`this line contains ${is}`)
  })

  it.each([
    ['a missing space', 'muster:\n  token:x\n  expect: 3\n', 'a space is missing after the colon'],
    ['a form of other files', '[muster]\ntoken = "x"\n', 'write a colon and a space instead of ='],
    ['the shell', `${muster()}EOF\n`, 'this line belongs to a shell command'],
    ['two versions', `<<<<<<< ours\n${muster()}`, 'this line marks a merge conflict'],
    ['an office program', 'PK\u0003\u0004\n', 'an office document'],
    ['one that is no text', Buffer.from('PK\u0003\u0004\u0014\0\u00ff', 'latin1'), 'an office document'],
    [
      'a line break',
      muster().replace(TOKEN, `${TOKEN.slice(0, 40)}\n${TOKEN.slice(40)}`),
      'continues the one above',
    ],
    ['a web page', `<html>${muster()}`, 'the file is a web page'],
    ['formatted text', `{\\rtf1 ${muster()}}`, 'the file is formatted text'],
    ['capitals', 'MUSTER: {}', 'did you mean `muster:`?'],
  ])('or comes from elsewhere is named: %s', (_what, text, is) => {
    expect(errorsOf([files.write('stray.yaml', text)])[0]?.hint).toContain(is)
  })

  it('of a key is named, and nobody is told to make another token', () => {
    const faults = errorsOf([files.write('key.yaml', `muster: {tokn: ${TOKEN}}\n`)])
    expect(faults.map(({ hint }) => hint)).toEqual(['did you mean muster.token?'])
  })
})

describe('a token', () => {
  const wrapped = EDGEVPN.replace(/.{76}/g, '$&\n')
  const kept = (text: string | Uint8Array): string => {
    files.write('token', text)
    return networkOf('muster: {token_file: token, expect: 3, distribution: {kind: none}}')
  }
  const own = kept(TOKEN)
  const foreign = kept(EDGEVPN)

  it.each([
    ['quotes', `"${TOKEN}"\n`],
    ['the name of a variable', `export TOKEN="${TOKEN}"\n`],
    ['a key of YAML', `token: '${TOKEN}'\n`],
    ['JSON', JSON.stringify({ token: TOKEN, expect: 3 })],
    ['a prompt', `$ muster token new --expect 3 --network shop-12\n${TOKEN}\n$ \n`],
    ['line breaks', TOKEN.replace(/.{40}/g, '$&\r\n')],
    ['a space at its end that is none', `${TOKEN}\u00A0\u200B\n`],
    ['the encoding of PowerShell', utf16(`${TOKEN}\r\n`)],
    ['an old one in a comment', `# muster1oldoldoldoldoldoldoldoldoldold\n${TOKEN}\n`],
    ['the marks of a mail that was answered', TOKEN.replace(/.{40}/g, '$&\n').replace(/^/gm, '> ')],
    ['line ends of a shell', TOKEN.replace(/.{40}/g, '$&\\\n')],
    ['a later one below it', `${TOKEN}\n${tokenFor(3, 'other')}\n`],
  ])('with %s around it is the token', (_what, text) => {
    expect(kept(text)).toBe(own)
  })

  it.each([
    ['line breaks, as base64 has them', wrapped],
    ['quotes', `'${EDGEVPN}'`],
    ['the name of a variable', `EDGEVPNTOKEN=${EDGEVPN}\n`],
    ['a prompt', `$ kairosctl generate-token\n${wrapped}\n`],
    ['the command that made it', `kairosctl generate-token\n${wrapped}\n`],
    ['spaces, as in a folded block of YAML', wrapped.replaceAll('\n', ' ')],
    ['typographic quotes', `\u201C${EDGEVPN}\u201D`],
    ['the mark of a shell for a missing line end', `${EDGEVPN}%`],
    ['JSON', JSON.stringify({ network_token: EDGEVPN, minimum_nodes: 3 })],
    ['a sentence', `The token is <b>${EDGEVPN}</b>.`],
    ['the marks of a mail that was answered', wrapped.replace(/^/gm, '> ')],
    ['line ends that a mail program marked', wrapped.replaceAll('\n', '=\n')],
    ['hyphens at its line ends', wrapped.replaceAll('\n', '-\n')],
  ])('of EdgeVPN with %s is the token', (_what, text) => {
    expect(kept(text)).toBe(foreign)
  })

  it('in the file of MUSTER_TOKEN_FILE is all that must be there, unless a file is passed over', () => {
    const machine = makeFiles()
    onTestFinished(() => machine.remove())
    const more = { root: machine.directory, env: { MUSTER_TOKEN_FILE: machine.write('token', TOKEN) } }
    expect(read([], more)).toMatchObject({ settings: { expect: 3 }, sources: [] })
    machine.write('etc/muster/muster.yaml.txt', 'muster: {servers: 1}\n')
    expect(errorsOf([], more).map(({ message }) => message)).toContainEqual(
      expect.stringContaining('is ignored: its name'),
    )
  })

  it('of EdgeVPN in several lines is to a member what 0536c11 took of it', () => {
    files.write('token', wrapped)
    const config = read([files.write('member.yaml', 'muster: {token_file: token, expect: 3}\n')])
    const first = kept(wrapped.split('\n')[0] ?? '')
    expect(first).not.toBe(foreign)
    expect(asBootstrapped(config, first).settings.networkId).toBe(first)
    expect(asBootstrapped(config, null).settings.networkId).toBe(foreign)
    expect(asBootstrapped(config, foreign)).toBe(config)
  })

  it('of EdgeVPN in a literal block is the token', () => {
    const block = (text: string): string =>
      `#cloud-config\np2p:\n  network_token: |\n${text.replace(/^/gm, '    ')}\nmuster: {expect: 3}\n`
    expect(networkOf(block(wrapped))).toBe(networkOf(block(EDGEVPN)))
  })

  it('of EdgeVPN without its start is told so', () => {
    const text = `#cloud-config\np2p: {network_token: "${EDGEVPN.slice(3)}"}\n`
    const message = 'the value is not a network token: EdgeVPN’s begin with b3Rw, and muster’s with muster1'
    expect(errorsOf([files.write('start.yaml', text)])[0]).toMatchObject({ line: 2, message })
  })

  it('that was cut off is warned of by the parts that are missing, or refused by its checksum', () => {
    const text = `#cloud-config\np2p: {network_token: ${EDGEVPN.slice(0, 300)}}\n`
    expect(read([files.write('cut.yaml', text)]).warnings).toContainEqual(
      expect.objectContaining({
        code: 'config.cut-token',
        message: expect.stringContaining('missing (rendezvous, mdns, max_message_size)'),
      }),
    )
    const [fault] = errorsOf([files.write('short.yaml', muster().replace(TOKEN, `"${TOKEN.slice(0, -2)}"`))])
    expect(fault).toMatchObject({ line: 2, hint: 'copy the whole token again' })
  })
})

describe('a secret in a file of its own', () => {
  const KEY = '0123456789abcdef0123456789abcdef'
  const keyOf = (text: string): string | undefined => {
    files.write('key', text)
    const block = muster('events: {webhook: "https://alerts.example", key_file: key}')
    return read([files.write('webhook.yaml', block)]).events?.key?.reveal()
  }

  it.each([
    ['alone', `${KEY}\n`],
    ['below a comment', `# for the receiver\r\n\r\n${KEY}\r\n`],
    ['as a variable', `WEBHOOK_KEY=${KEY}\n`],
    ['as an exported variable in quotes', `export MUSTER_SECRET="${KEY}"\n`],
  ])('%s is that secret', (_how, text) => {
    expect(keyOf(text)).toBe(KEY)
  })

  it('may begin with # and hold an =', () => {
    expect(keyOf(`#${KEY}`)).toBe(`#${KEY}`)
    expect(keyOf(`a=${KEY}==`)).toBe(`a=${KEY}==`)
  })

  it('beside another is refused, for either may be meant', () => {
    files.write('key', `${KEY}\n${KEY}\n`)
    const block = muster('events: {webhook: "https://alerts.example", key_file: key}')
    expect(errorsOf([files.write('webhook.yaml', block)]).map(short)).toEqual([
      '- -: has several lines, but must contain only the key',
    ])
  })
})

describe('a file of another program, with thousands of keys', () => {
  const keys = Array.from({ length: 10_000 }, (_, i) => `key-${i}: 1`)

  it.each([
    [
      'beside the block',
      `${muster()}${keys.join('\n')}\n`,
      'and 9980 more keys from here on are outside the `muster:` block',
    ],
    ['within it', muster(...keys), 'and 9980 more unknown keys from here on'],
  ])('%s, is refused by the first few', (_where, text, last) => {
    const faults = errorsOf([files.write('large.yaml', text)])
    expect(faults).toHaveLength(21)
    expect(faults.at(-1)?.message).toBe(last)
  })
})
