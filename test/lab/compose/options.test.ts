import { describe, expect, it } from 'vitest'
import { parseOptions } from '../../../lab/compose/options.ts'
import { UsageError } from '../../../sim/campaign/flags.ts'

describe('the argument parser of the Docker Compose test script', () => {
  it('defaults to testing the manual’s Docker Compose walkthrough if --distribution is not given', () => {
    expect(parseOptions([])).toEqual({ kind: 'page', isShort: false, isOfficial: false })
    expect(parseOptions(['--short', '--official'])).toEqual({ kind: 'page', isShort: true, isOfficial: true })
  })

  it('selects etcd or the fake k3s with --distribution, and a real k3s with --k3s-bin', () => {
    expect(parseOptions(['--distribution', 'etcd'])).toEqual({ kind: 'lab', k3s: null })
    expect(parseOptions(['--distribution', 'k3s'])).toEqual({
      kind: 'lab',
      k3s: { binary: null, hasKubelets: false },
    })
    const binary = process.execPath
    expect(parseOptions(['--distribution', 'k3s', '--k3s-bin', binary])).toEqual({
      kind: 'lab',
      k3s: { binary, hasKubelets: false },
    })
  })

  it.for([
    ['the unsupported distribution k0s', '--distribution k0s'],
    ['--k3s-bin without `--distribution k3s`', `--k3s-bin ${process.execPath}`],
    ['a --k3s-bin path that does not exist', '--distribution k3s --k3s-bin /nowhere/k3s'],
    ['--short combined with --distribution', '--distribution etcd --short'],
    ['an unknown option', '--colour'],
    ['a positional argument', 'three'],
  ] as const)('reports a usage error for %s', ([, args]) => {
    expect(() => parseOptions(args.split(' '))).toThrow(UsageError)
  })
})
