// The addresses of nodes.

'use strict';

const DEFAULT_PORT = 7711;

/** From `host:port`, `disque://user:password@host:port`, several of them in an array or with commas between. One that asks for TLS turns it on for all. */
function addresses(nodes) {
  if ([nodes].flat().some((text) => text === null || text === undefined)) throw new TypeError('an address is null or undefined');
  const urls = [nodes].flat().flatMap((text) => String(text).trim().split(/[,;]\s*(?=(?:disques?|rediss?):\/\/)/));
  // Errors quote nothing: any part of a malformed URL may be the password.
  const found = urls.flatMap((text) => {
    const [, written = 'disque', credentials, hosts] = /^(?:([^:]+):\/\/)?(?:(.*)@)?(.*)$/s.exec(text);
    const scheme = written.toLowerCase();
    if (!['disque', 'disques', 'redis', 'rediss'].includes(scheme)) {
      throw new TypeError('invalid address: write host:port or disque://:password@host:port');
    }
    // What looks like credentials may be the start of `host?ssl_ca_certs=/openssl@3`.
    if (/[?&](ssl|tls|password)\w*=|(disques|rediss)[\w+]*:?\/|[,;\s][\w+]+:\/\//i.test(credentials ?? '')) {
      throw new TypeError(
        'invalid address: an option or another URL stands before an @. For TLS, begin with disques://; put commas between URLs, and percent-encode passwords',
      );
    }
    if (/\?.|=/.test(hosts)) {
      throw new TypeError('invalid address: it takes no options such as ?ssl=true. For TLS, begin with disques://');
    }
    const colon = credentials?.indexOf(':') ?? -1;
    const username = decodeURIComponent(credentials?.slice(0, Math.max(colon, 0)) ?? '') || undefined;
    const password = credentials === undefined ? undefined : decodeURIComponent(credentials.slice(colon + 1));
    const tls = scheme === 'disques' || scheme === 'rediss';
    return hosts.split(',').map((node) => {
      const [, host, digits, path = ''] = /^([\p{L}\w.-]+|\[[\w:.%]+\])(?::(\d{0,5}))?(\/.*)?$/u.exec(node.trim().replace(/\?$/, '')) ?? [];
      const port = Number(digits || DEFAULT_PORT);
      if (!host || port < 1 || port > 65535) throw new TypeError('invalid address: expected a host, and a port number from 1 to 65535');
      if (!/^\/*0?\/*$/.test(path)) throw new TypeError('invalid address: it takes no path or database number but /0. To keep applications apart, use queuePrefix');
      return { host: host.replace(/^\[|\]$/g, '').toLowerCase(), port, username, password, tls };
    });
  });
  const tls = found.some((node) => node.tls);
  return found.map((node) => ({ ...node, tls }));
}

module.exports = { addresses };
