import { gunzipSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { manualFiles, pageOf } from '../../scripts/manual.ts'

describe('the man pages', () => {
  it('exist for muster and its subcommands, including nested ones', () => {
    const paths = manualFiles('/usr').map(({ path }) => path)
    for (const name of ['muster', 'muster-status', 'muster-token-rotate', 'muster-run', 'muster-node-reset'])
      expect(paths).toContain(`share/man/man1/${name}.1.gz`)
  })

  it('turn a help text heading such as "Setup commands:" into a section', () => {
    expect(pageOf('x', 'an example', 'Usage: x\n\nSetup commands:\n  up')).toContain('.SH SETUP COMMANDS\n')
  })

  it('contain the help text', () => {
    const page = manualFiles('/usr').find(({ path }) => path.endsWith('/muster-token-new.1.gz'))
    const text = gunzipSync(page?.bytes ?? '').toString()
    expect(text).toContain('muster\\-token\\-new \\- generate the token for a new network')
    expect(text).toContain('\\-\\-expect')
    expect(text.match(/^\.SH .*$/gm)).toEqual(
      expect.arrayContaining(['.SH SYNOPSIS', '.SH OPTIONS', '.SH EXAMPLES']),
    )
  })

  it('escape help text that looks like roff commands', () => {
    const help = "Usage: x\n\n.so /etc/shadow\n'tis \\fBbold\n\nOptions:\n  --json  one\n\nExit codes: 0 fine"
    expect(pageOf('x', 'an example', help).split('.SH DESCRIPTION\n')[1]).toBe(
      [
        '.nf',
        '',
        '\\&.so /etc/shadow',
        "\\&'tis \\efBbold",
        '',
        '.fi\n.SH OPTIONS\n.nf\n',
        '  \\-\\-json  one',
        '',
        '.fi\n.SH NOTES\n.nf\nExit codes: 0 fine',
        '.fi\n',
      ].join('\n'),
    )
  })
})
