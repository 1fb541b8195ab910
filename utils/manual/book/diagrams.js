// Draws the page's Mermaid diagrams. The library is large, so only pages with a diagram load it.
/* global document, window */
{
  const blocks = [...document.querySelectorAll('pre:has(> code.language-mermaid)')];
  const draw = () => {
    for (const block of blocks) {
      const diagram = document.createElement('div');
      diagram.className = 'mermaid';
      diagram.textContent = block.querySelector('code')?.textContent ?? '';
      block.replaceWith(diagram);
    }
    const mermaid = Reflect.get(window, 'mermaid');
    mermaid.initialize({ startOnLoad: false, theme: 'default' });
    mermaid.run();
  };
  if (blocks.length > 0) {
    const library = document.createElement('script');
    library.src = new URL('mermaid.js', /** @type {HTMLScriptElement} */ (document.currentScript).src).href;
    library.onload = draw;
    document.head.append(library);
  }
}
