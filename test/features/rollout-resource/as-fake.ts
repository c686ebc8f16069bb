/** What `installFake` writes into a double's first line. Import it before the double's parts. */
Object.assign(globalThis, { DOUBLE: { version: 'v1.33.10+k3s1', commit: '0badcafe', tempo: 0.1 } })
