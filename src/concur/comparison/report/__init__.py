"""Present a comparison as charts, an HTML page or a notebook table."""
