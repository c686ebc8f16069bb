/** Installs the fake k0s. */
import { type FakeOptions, installFake } from '../kubernetes/install.ts'

export const installK0s = (path: string, copy: FakeOptions): Promise<string> => installFake('k0s', path, copy)
